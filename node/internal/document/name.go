package document

import (
	"context"
	"slices"
	"time"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/gomod"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/store"
)

// Name has the list of m's module name m, which came by another way than from upstream, and may be
// lost there. The nodes that keep the list take it over, and see at each refresh whether m is held.
func (d *Documents) Name(ctx context.Context, m module.Version) {
	t, err := target.ForModule(m.Path, target.List)
	if err != nil || module.IsPseudoVersion(m.Version) || isIncompatible(m.Version) {
		return
	}
	release, _ := d.naming.Lock(context.WithoutCancel(ctx), m.Path)
	defer release()
	a, err := d.unpurged(ctx, cache.Request{Target: t, Mode: cache.AllowFill})
	if !a.Fetched.IsZero() && mentions(t, a.Body, m.Version) {
		return
	}
	doc := store.Document{Fetched: time.Now(), Body: slices.Clip(a.Body)}
	reason := cache.ReasonOf(err)
	switch {
	case err != nil && !reason.Absent() && reason != cache.NotCached: // too old to be served: upstream's next list takes it over
		doc.Fetched = doc.Fetched.Add(-2 * staleOnError)
	case !a.Fetched.IsZero():
		doc.Fetched = younger(a.Fetched)
	}
	if n := len(doc.Body); n > 0 && doc.Body[n-1] != '\n' {
		doc.Body = append(doc.Body, '\n')
	}
	if !mentions(t, doc.Body, m.Version) {
		doc.Body = append(doc.Body, m.Version+"\n"...)
	}
	d.keep(ctx, t, doc)
}

// laterLatest answers @latest where upstream has lost the newest version of the list, or the whole
// module: by that version, unless its own go.mod retracts it. It asks upstream nothing.
func (d *Documents) laterLatest(ctx context.Context, req cache.Request, a answer, cause error) (answer, error) {
	t, err := target.ForModule(req.Target.Path, target.List)
	if err != nil {
		return a, cause
	}
	list := d.stored(ctx, t).Body
	if a.stale {
		list = d.withHeld(ctx, t, list)
	}
	versions := slices.DeleteFunc(slices.Collect(target.Versions(d.Purges.List(t.Path, list))), isIncompatible)
	if said := target.VersionOf(a.Body); said != "" {
		versions = append(versions, said)
	}
	if len(versions) == 0 || newest(versions) == target.VersionOf(a.Body) {
		return a, cause
	}
	m := module.Version{Path: t.Path, Version: newest(versions)}
	info, mod := d.held(ctx, m, target.Info), d.held(ctx, m, target.Mod)
	if info == nil || mod == nil || retracts(mod, m.Version) {
		return a, cause
	}
	return answer{store.Document{Body: info, Fetched: a.Fetched}, cache.Disk, a.stale || cause != nil}, nil
}

// held returns a small file of a version that a node of the region holds, nil where none does.
func (d *Documents) held(ctx context.Context, m module.Version, kind target.Kind) []byte {
	t, err := target.ForVersion(m, kind)
	if err != nil {
		return nil
	}
	obj, err := d.Files.Open(ctx, t)
	if err != nil && d.Routes.Peers != nil {
		obj, err = d.Routes.Peers.Peek(ctx, t)
	}
	if err != nil {
		return nil
	}
	data, err := local.ReadAll(obj)
	if err != nil {
		return nil
	}
	return data
}

// retracts reports whether a go.mod retracts a version, or cannot be read.
func retracts(mod []byte, version string) bool {
	retracted := false
	err := gomod.Scan(mod, func(f *modfile.File) {
		retracted = retracted || slices.ContainsFunc(f.Retract, func(r *modfile.Retract) bool {
			return semver.Compare(r.Low, version) <= 0 && semver.Compare(version, r.High) <= 0
		})
	})
	return err != nil || retracted
}
