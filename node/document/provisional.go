package document

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/hang"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/local"
)

// This file keeps provisional copies of the .info and .mod of a private version. Commands need those files in an outage, but
// storing them fixes the version's content, and the author may still move a tag that no client has requested.
// A provisional copy is a document like any other. It stands in for a source that fails, and never becomes a file of the version.

// maxRenewedCopies limits the copies of one module that a webhook replaces. Those of older tags are rarely needed.
const maxRenewedCopies = 4

var errNoProvisional = &cacheapi.Error{Reason: cacheapi.NotCached, Text: "there is no current provisional copy"}

// provisionalCopy is the body of the document that target.ForProvisional names.
type provisionalCopy struct {
	Version   string // as in the response to a query, which other nodes check
	Info, Mod []byte // nil if the tag has been deleted
}

func (p provisionalCopy) file(kind target.Kind) []byte {
	if kind == target.Info {
		return p.Info
	}
	return p.Mod
}

func versionOfCopy(name target.Target) module.Version {
	return module.Version{Path: name.Path, Version: strings.TrimPrefix(name.Version, target.ProvisionalPrefix)}
}

// IsMovable reports whether t is the .info or .mod of a private version whose zip no client has requested.
func (d *Documents) IsMovable(ctx context.Context, t target.Target) bool {
	return (t.Kind == target.Info || t.Kind == target.Mod) && d.Files.IsPrivate(t) && !d.IsDownloaded(ctx, t)
}

// IsDownloaded reports whether the cluster has stored the zip of t's version. The module index may still name one that a purge has deleted.
func (d *Documents) IsDownloaded(ctx context.Context, t target.Target) bool {
	zip, _ := t.Sibling(target.Zip)
	if _, err := d.Files.Store.Stat(zip.String()); err == nil {
		return true
	}
	return slices.Contains(d.indexed(ctx, t.Path), t.Version) && d.Regions.PurgeTime(t.Module()).IsZero()
}

// parseProvisional returns the files in a copy of m. ok is false if it is invalid, or if its content may have been purged since.
func (d *Documents) parseProvisional(m module.Version, doc document) (files provisionalCopy, ok bool) {
	predatesPurge := d.Regions != nil && doc.Fetched.Before(d.Regions.PurgeTime(m))
	if predatesPurge || json.Unmarshal(doc.Body, &files) != nil {
		return provisionalCopy{}, false
	}
	return files, true
}

// HasProvisional reports whether this node has a provisional copy of m that no refresh has outdated.
func (d *Documents) HasProvisional(ctx context.Context, m module.Version) bool {
	name, err := target.ForProvisional(m)
	return err == nil && d.isCurrentCopy(ctx, cacheapi.Request{Target: name, Purpose: purpose.Completion})
}

// isCurrentCopy reports whether this node's provisional copy will do for req. A rule needs a fresh one.
func (d *Documents) isCurrentCopy(ctx context.Context, req cacheapi.Request) bool {
	doc := d.stored(ctx, req.Target)
	files, _ := d.parseProvisional(versionOfCopy(req.Target), doc)
	isOutdated := doc.Fetched.Before(d.Jobs.Orders.Latest(req.Target.Path).Given)
	return files.Mod != nil && !isOutdated && (req.Purpose.May(purpose.AcceptOldCopy) || time.Since(doc.Fetched) < FreshFor)
}

// GetProvisional serves a request that must not make a version permanent. Its target is a file for which IsMovable
// is true or, from another node, the copy itself.
func (d *Documents) GetProvisional(ctx context.Context, req cacheapi.Request) (_ *cacheapi.Object, err error) {
	t := req.Target
	if !t.IsProvisional() {
		if req.Target, err = target.ForProvisional(t.Module()); err != nil {
			return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: err.Error(), Err: err}
		}
	}
	if !d.isCurrentCopy(ctx, req) {
		err = d.throughCoordinator(ctx, req, func() error {
			if req.Purpose.May(purpose.AcceptOldCopy) {
				d.copyPrivate(ctx, req.Target)
			}
			if d.isCurrentCopy(ctx, req) {
				return nil
			}
			return d.FetchProvisional(ctx, req)
		})
	}
	doc := d.stored(ctx, req.Target)
	files, ok := d.parseProvisional(versionOfCopy(req.Target), doc)
	switch {
	case err != nil:
		return nil, err
	case !ok:
		return nil, errNoProvisional
	case t.IsProvisional():
		return d.object(t, response{doc, cacheapi.Disk, false}), nil
	case files.Mod == nil:
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Text: "the source no longer has " + t.Describe()}
	}
	return d.provisionalObject(t, files.file(t.Kind)), nil
}

func (d *Documents) provisionalObject(t target.Target, data []byte) *cacheapi.Object {
	obj := d.Files.Object(t, local.Small{Data: data}, cacheapi.Disk)
	obj.Stale, obj.Unverified = true, true
	return obj
}

// FetchProvisional replaces the provisional copy that req names with what the source has now.
func (d *Documents) FetchProvisional(ctx context.Context, req cacheapi.Request) (err error) {
	name, m := req.Target, versionOfCopy(req.Target)
	switch {
	case d.Routes.Upstream.Offline():
		return fault.Offline(name)
	case !d.Files.IsPrivate(name):
		return errNoProvisional
	case !req.Purpose.May(purpose.SkipPacer):
		if err := d.pace(ctx, name, 2); err != nil {
			return err
		}
	}
	requested, files := time.Now(), provisionalCopy{Version: m.Version}
	if files.Mod, err = d.fetchWithoutStoring(ctx, m, target.Mod); err == nil {
		files.Info, err = d.fetchWithoutStoring(ctx, m, target.Info)
	}
	if cacheapi.ReasonOf(err).Missing() {
		return d.withdrawProvisional(ctx, name, requested)
	}
	if err != nil {
		return err
	}
	return d.saveProvisional(ctx, name, files, requested)
}

func (d *Documents) saveProvisional(ctx context.Context, name target.Target, files provisionalCopy, fetched time.Time) error {
	body, err := json.Marshal(files)
	if err == nil && int64(len(body)) <= upstream.Limit(name.Kind) { // other nodes would refuse a larger one
		d.save(ctx, name, document{store.Document{Body: body, Fetched: fetched}, fromSource})
	}
	return err
}

// withdrawProvisional empties the copy of a version that the source no longer has. It then fetches the
// module's list again, because in an outage go install would fail on a latest version without files.
func (d *Documents) withdrawProvisional(ctx context.Context, name target.Target, requested time.Time) error {
	m := versionOfCopy(name)
	old, ok := d.parseProvisional(m, d.stored(ctx, name))
	if err := d.saveProvisional(ctx, name, provisionalCopy{Version: m.Version}, requested); err != nil {
		return err
	}
	if wasEmpty := ok && old.Mod == nil; wasEmpty {
		return nil
	}
	list, err := target.ForModule(m.Path, target.List)
	if err == nil && d.fetchToKeep(ctx, list) == nil {
		d.Listed(list)
	}
	return err
}

func (d *Documents) fetchWithoutStoring(ctx context.Context, m module.Version, kind target.Kind) ([]byte, error) {
	t, err := target.ForVersion(m, kind)
	if err != nil {
		return nil, err
	}
	resp, err := d.Routes.Upstream.Fetch(ctx, t, upstream.Validators{}, cacheapi.Options{Purpose: purpose.Completion})
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body) // the upstream client limits the size
	if err != nil {
		return nil, err
	}
	return data, verify.Form(t, data)
}

// OutdatedCopies returns those of the given provisional copies that this node coordinates, and that predate a refresh.
func (d *Documents) OutdatedCopies(ctx context.Context, names []target.Target) []target.Target {
	byPath := map[string][]target.Target{}
	for _, name := range names {
		if d.Jobs.Orders.Latest(name.Path).Number > 0 && d.Routes.First(cacheapi.Request{Target: name}).Self {
			byPath[name.Path] = append(byPath[name.Path], name)
		}
	}
	var outdated []target.Target
	for copies := range maps.Values(byPath) {
		slices.SortFunc(copies, func(a, b target.Target) int {
			return semver.Compare(versionOfCopy(b).Version, versionOfCopy(a).Version)
		})
		for _, name := range copies[:min(len(copies), maxRenewedCopies)] {
			m := versionOfCopy(name)
			mod, _ := target.ForVersion(m, target.Mod)
			if files, _ := d.parseProvisional(m, d.stored(ctx, name)); files.Mod != nil && d.IsMovable(ctx, mod) && !d.HasProvisional(ctx, m) {
				outdated = append(outdated, name)
			}
		}
	}
	return outdated
}

// OrProvisional returns a getter that is like fill, but returns a file's provisional copy while its source fails or hangs.
func (d *Documents) OrProvisional(fill getter) func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
	return func(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
		t := req.Target
		isSmall := t.Kind == target.Info || t.Kind == target.Mod
		if !isSmall || !d.Files.IsPrivate(t) || req.Mode != cacheapi.AllowFill || req.Import != nil || req.IsPrefetch() {
			return fill(ctx, req)
		}
		provisional := sync.OnceValue(func() []byte { return d.readProvisional(ctx, t) })
		stopWaiting := func(ctx context.Context) bool {
			if queuing.From(ctx).ThrottledBy() != "" {
				return provisional() != nil
			}
			if !req.Purpose.May(purpose.SkipPacer) { // it waits for its turn, which says nothing about the source
				return false
			}
			return d.Hangs != nil && len(d.indexed(ctx, t.Path)) > 0 && d.Hangs.Check(ctx, t) && provisional() != nil
		}
		obj, err := hang.Call(ctx, d.Log, stopWaiting, func(ctx context.Context) (*cacheapi.Object, error) { return fill(ctx, req) })
		if err == nil || ctx.Err() != nil {
			return obj, err
		}
		if cacheapi.ReasonOf(err).Missing() {
			d.withdrawLater(ctx, t)
		}
		if sourceFailed := errors.Is(err, hang.ErrHangs) || isSourceFailure(cacheapi.Details(err)); !sourceFailed || provisional() == nil {
			return nil, err
		}
		return d.provisionalObject(t, provisional()), nil
	}
}

// addProvisional lets m read the provisional copy of its latest version.
func (d *Documents) addProvisional(ctx context.Context, m *resolve.Module) {
	latest, readStored := m.Authority(), m.Read
	files := map[resolve.Files][]byte{}
	for _, file := range []resolve.Files{resolve.Info, resolve.Mod} {
		if t, err := file.Target(m.Path, latest); err == nil && !m.Available.Has(latest, file) {
			files[file] = d.readProvisional(ctx, t)
		}
		if files[file] != nil {
			m.Available[latest] |= file
		}
	}
	m.Read = func(version string, file resolve.Files) []byte {
		if version == latest && files[file] != nil {
			return files[file]
		}
		return readStored(version, file)
	}
}

// withdrawLater withdraws the provisional copy of t's version, if there is one.
func (d *Documents) withdrawLater(ctx context.Context, t target.Target) {
	ctx, now := context.WithoutCancel(ctx), time.Now()
	_ = d.Jobs.Go(func() {
		if name, err := target.ForProvisional(t.Module()); err == nil && d.readProvisional(ctx, t) != nil {
			_ = d.withdrawProvisional(ctx, name, now) // the names are valid
		}
	})
}

// readProvisional returns t from the newest provisional copy on any node. It returns nil if there is none, or if the version
// may have other content, because a client has requested it.
func (d *Documents) readProvisional(ctx context.Context, t target.Target) []byte {
	name, err := target.ForProvisional(t.Module())
	if err != nil || !d.IsMovable(ctx, t) {
		return nil
	}
	newest := d.stored(ctx, name)
	if len(d.indexed(ctx, t.Path)) > 0 {
		asked := time.Now() // a slow node must not make the copy of another seem newer
		if body, age, err := d.Regions.Read(ctx, name); err == nil && decodeAged(body, age, asked).isNewer(newest) {
			newest = decodeAged(body, age, asked)
		}
	}
	files, _ := d.parseProvisional(t.Module(), newest)
	if files.Mod == nil || d.wasUnlistedSince(ctx, t.Module(), newest.Fetched) {
		return nil
	}
	if mod, _ := t.Sibling(target.Mod); d.Records != nil {
		hashes, err := d.Records.Hashes(ctx, mod)
		if err != nil || (len(hashes) > 0 && !slices.Contains(hashes, modhash.Mod(files.Mod))) {
			return nil
		}
	}
	return files.file(t.Kind)
}

// wasUnlistedSince reports whether a list that the source has sent after a time lacks the tag m.
func (d *Documents) wasUnlistedSince(ctx context.Context, m module.Version, since time.Time) bool {
	t, err := target.ForModule(m.Path, target.List)
	if err != nil || module.IsPseudoVersion(m.Version) {
		return false
	}
	list := d.newest(ctx, t, d.stored(ctx, t))
	return list.origin == fromSource && list.Fetched.After(since) && !mentions(t, list.Body, m.Version)
}
