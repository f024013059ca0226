package document

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/verify"
)

const (
	maxVanished  = 256 // versions that are looked for; beyond, they stay
	vanishedOnce = 8   // at once
)

// fromVersions makes a list or a latest from the versions that the store holds; nil where it
// holds none, and for queries, which only upstream can answer.
func (d *Documents) fromVersions(ctx context.Context, t target.Target) []byte {
	versions := d.versions(ctx, t)
	switch {
	case len(versions) == 0:
		return nil
	case t.Kind == target.List: // sorted, without pseudo-versions
		versions = slices.DeleteFunc(versions, module.IsPseudoVersion)
		semver.Sort(versions)
		return []byte(strings.Join(append(versions, ""), "\n"))
	case t.Kind != target.Latest:
		return nil
	}
	info, err := target.ForVersion(module.Version{Path: t.Path, Version: newest(versions)}, target.Info)
	if err != nil {
		return nil
	}
	obj, err := d.Files.Open(ctx, info)
	if err != nil {
		return nil
	}
	data, err := local.ReadAll(obj)
	if err != nil {
		return nil
	}
	return data
}

// readArchived makes a quick attempt to read the archive's list or @latest into *body.
func (d *Documents) readArchived(ctx context.Context, t target.Target, body *[]byte) *route.ArchiveRead {
	if t.Kind != target.List && t.Kind != target.Latest {
		return &route.ArchiveRead{}
	}
	return d.Routes.ReadArchiveText(ctx, t, func(text []byte) (bool, error) {
		if verify.Form(t, text) != nil {
			return false, &route.DamagedError{Target: t}
		}
		if len(bytes.TrimSpace(text)) == 0 { // all versions are pseudo-versions, or purged
			latest, err := target.ForModule(t.Path, target.Latest)
			if err != nil {
				return false, err
			}
			if read := d.readArchived(ctx, latest, new([]byte)); !read.Done {
				return false, read.Err
			}
		}
		*body = text
		return true, nil
	})
}

// withArchived adds to upstream's list or @latest the versions that only the archive has. If the
// archive does not answer, the previous document, which included them, stands in for it.
func (d *Documents) withArchived(ctx context.Context, t target.Target, body, previous []byte) []byte {
	var archived []byte
	if read := d.readArchived(ctx, t, &archived); read.Err != nil && len(previous) > 0 && (t.Kind == target.List || isPublished(previous)) {
		archived = previous
	}
	switch {
	case archived == nil:
		return body
	case t.Kind == target.Latest:
		ours, theirs := target.VersionOf(archived), target.VersionOf(body)
		if ours == theirs || isIncompatible(ours) || newest([]string{theirs, ours}) != ours {
			return body
		}
		return archived
	}
	return withLines(body, unnamed(archived, body))
}

// withHeld adds to a list that no upstream has renewed the versions that have come to this node since.
func (d *Documents) withHeld(ctx context.Context, list target.Target, body []byte) []byte {
	return withLines(body, unnamed(d.fromVersions(ctx, list), body))
}

// withLines returns a list with more versions.
func withLines(body []byte, versions []string) []byte {
	body = slices.Clip(body) // others may read it
	for _, version := range versions {
		if len(body) > 0 && body[len(body)-1] != '\n' {
			body = append(body, '\n')
		}
		body = append(body, version+"\n"...)
	}
	return body
}

// isPublished reports whether the newest version that the archive has of t's module was published to it.
func (d *Documents) isPublished(ctx context.Context, t target.Target) bool {
	latest, err := target.ForModule(t.Path, target.Latest)
	if err != nil || t.Kind != target.List && t.Kind != target.Latest {
		return false
	}
	var info []byte
	d.readArchived(ctx, latest, &info)
	return isPublished(info)
}

func isPublished(info []byte) bool {
	var parsed struct{ Origin struct{ VCS string } }
	return json.Unmarshal(info, &parsed) == nil && parsed.Origin.VCS == verify.Published
}

// isIncompatible reports whether a version leaves lists by the rules, as soon as another has a go.mod.
func isIncompatible(version string) bool { return strings.HasSuffix(version, "+incompatible") }

// union returns a list with the versions of both, sorted.
func union(a, b []byte) []byte {
	versions := slices.Concat(slices.Collect(target.Versions(a)), slices.Collect(target.Versions(b)))
	semver.Sort(versions)
	return []byte(strings.Join(append(slices.Compact(versions), ""), "\n"))
}

// versions returns the versions of t's module whose .info is stored, or about to be.
func (d *Documents) versions(ctx context.Context, t target.Target) []string {
	escaped, err := module.EscapePath(t.Path)
	if err != nil {
		return nil
	}
	names := d.Files.Writes.Names(escaped + "/@v/") // first, as they go to the store
	err = d.Files.Store.Walk(ctx, escaped+"/@v/", func(e store.Entry) bool {
		names = append(names, e.Name)
		return true
	})
	if err != nil {
		d.Log.WarnContext(ctx, "listing what is held", "module", t.Path, "err", err)
	}
	slices.Sort(names)
	var versions []string
	for _, name := range slices.Compact(names) {
		if file, err := target.Parse(name); err == nil && file.Kind == target.Info && d.Purges.CheckVersion(file.Module()) == nil {
			versions = append(versions, file.Version)
		}
	}
	return versions
}

// newest returns the version that @latest means.
func newest(versions []string) string { return slices.MaxFunc(versions, target.CompareLatest) }

// unnamed returns the versions of one list that another does not name, but for +incompatible ones.
func unnamed(list, other []byte) (versions []string) {
	named := make(map[string]bool)
	for version := range target.Versions(other) {
		named[version] = true
	}
	for version := range target.Versions(list) {
		if !named[version] && !isIncompatible(version) {
			named[version] = true
			versions = append(versions, version)
		}
	}
	return versions
}

// vanished returns the lines of those versions of an older list that upstream does not name
// any more, though a node of the region holds their zips: builds that want them go on, and
// lists should agree with that. +incompatible ones leave lists by the rules, as soon as a
// version has a go.mod.
func (d *Documents) vanished(ctx context.Context, path string, old, now []byte) []byte {
	gone := unnamed(old, now)
	if len(gone) == 0 {
		return nil
	}
	held := make([]bool, len(gone))
	var looking errgroup.Group
	looking.SetLimit(vanishedOnce)
	for i, version := range gone {
		if i >= maxVanished {
			held[i] = true
			continue
		}
		looking.Go(func() error {
			defer work.Recover(ctx, d.Log, "looking for a version", nil, "module", path, "version", version)
			held[i] = d.isHeld(ctx, module.Version{Path: path, Version: version})
			return nil
		})
	}
	_ = looking.Wait() // none fails
	var lines bytes.Buffer
	if len(now) > 0 && now[len(now)-1] != '\n' {
		lines.WriteByte('\n')
	}
	kept := 0
	for i, version := range gone {
		if held[i] {
			kept++
			lines.WriteString(version + "\n")
		}
	}
	d.Log.InfoContext(ctx, "versions have vanished from upstream's list", "module", path, "versions", len(gone), "held", kept)
	return lines.Bytes()
}

// isHeld tells whether this node or another one of the region has the zip of m on its disk.
func (d *Documents) isHeld(ctx context.Context, m module.Version) bool {
	zip, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return false // an older list may name anything
	}
	if d.Files.Has(store.Unused(ctx), zip) {
		return true
	}
	if d.Routes.Peers == nil {
		return false
	}
	obj, err := d.Routes.Peers.Peek(ctx, zip)
	if err != nil {
		return false
	}
	_ = obj.Body.Close()
	return true
}
