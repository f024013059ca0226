package document

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/cluster/egress"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/hang"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/upstream"
	"github.com/ringmod/ringmod/node/verify"
)

// This file keeps provisional copies of the .info and .mod of a private tag. Commands need those files in an outage, but
// storing them fixes the version's content, and the author may still move a tag that no client has requested.
// A provisional copy therefore counts as no file of the version. It only stands in for a source that fails.

// provisionalCopy is the body of the document that target.ForProvisional names.
type provisionalCopy struct {
	Version   string // as in the response to a query, which other nodes check
	Info, Mod []byte // nil if the tag has been deleted
}

// HasMovableTags implements completion.Modules. A proxy fixes a version's content when it is first requested.
func (d *Documents) HasMovableTags(t target.Target) bool {
	sources, ok := d.Routes.Upstream.(interface {
		SourceOf(path string) egress.Source
	})
	return ok && d.Files.IsPrivate(t) && sources.SourceOf(t.Path) == egress.Repository(t.Path)
}

var errNoProvisional = errors.New("no node has a current provisional copy")

// KeepProvisional implements completion.Modules.
func (d *Documents) KeepProvisional(ctx context.Context, m module.Version, since time.Time, mayFetch bool) error {
	if err := d.Purges.Wait(ctx); err != nil {
		return err
	}
	if err := d.Purges.CheckVersion(m); err != nil {
		return err
	}
	old, fetched := d.newestProvisional(ctx, m)
	if old.Mod != nil && !fetched.Before(since) {
		return d.saveProvisional(ctx, m.Path, old, fetched)
	}
	requested, files := time.Now(), provisionalCopy{Version: m.Version}
	if !mayFetch || d.predatesPurge(m, requested) { // a lift has the time of another clock
		return errNoProvisional
	}
	var err error
	if files.Mod, err = d.fetchWithoutStoring(ctx, m, target.Mod); err == nil {
		files.Info, err = d.fetchWithoutStoring(ctx, m, target.Info)
	}
	if isWithdrawn := !fetched.IsZero() && old.Mod == nil; cacheapi.ReasonOf(err).Missing() && !isWithdrawn {
		d.withdrawProvisional(ctx, m, requested)
	}
	if err != nil {
		return err
	}
	return d.saveProvisional(ctx, m.Path, files, requested)
}

func (d *Documents) saveProvisional(ctx context.Context, path string, files provisionalCopy, fetched time.Time) error {
	name, err := target.ForProvisional(module.Version{Path: path, Version: files.Version})
	if err != nil {
		return err
	}
	body, err := json.Marshal(files)
	if err == nil && int64(len(body)) <= upstream.Limit(name.Kind) { // other nodes would refuse a larger one
		d.save(ctx, name, store.Document{Body: body, Fetched: fetched})
	}
	return err
}

// withdrawProvisional empties the provisional copy of a version that the source no longer has. It also refreshes
// the module's list, because in an outage go install would fail on a latest version without files.
func (d *Documents) withdrawProvisional(ctx context.Context, m module.Version, requested time.Time) {
	list, err := target.ForModule(m.Path, target.List)
	if err == nil {
		err = d.saveProvisional(ctx, m.Path, provisionalCopy{Version: m.Version}, requested)
	}
	if err == nil {
		d.Jobs.Orders.Learn(m.Path, refresh.Number())
		_, err = d.getOrRefresh(ctx, cacheapi.Request{Target: list})
	}
	if err != nil {
		d.Log.DebugContext(ctx, "cannot remove a deleted tag from its list", "module", m.Path, "err", err)
	}
}

func (d *Documents) fetchWithoutStoring(ctx context.Context, m module.Version, kind target.Kind) ([]byte, error) {
	t, err := target.ForVersion(m, kind)
	if err != nil {
		return nil, err
	}
	_, data, err := d.fetchWhole(ctx, t, call.Options{Completion: true})
	if err != nil {
		return nil, err
	}
	return data, verify.Form(t, data)
}

// fetchWhole fetches a small file into memory, so that the response stays readable after ctx has ended.
func (d *Documents) fetchWhole(ctx context.Context, t target.Target, o call.Options) (*upstream.Response, []byte, error) {
	resp, err := d.Routes.Upstream.FetchWith(ctx, t, upstream.Validators{}, o)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body) // the upstream client limits the size
	if err != nil {
		return nil, nil, err
	}
	resp.Body = io.NopCloser(bytes.NewReader(data))
	return resp, data, nil
}

// OpenSource requests an immutable file from its source, for a fill. If the source fails or hangs, it returns the file's
// provisional copy instead, which the fill checks and stores like any response.
func (d *Documents) OpenSource(ctx context.Context, t target.Target, o call.Options) (*upstream.Response, error) {
	if o.Import != nil || !d.mayHaveProvisional(t) {
		return d.Routes.Upstream.FetchWith(ctx, t, upstream.Validators{}, o)
	}
	provisional := sync.OnceValue(func() []byte { return d.readProvisional(ctx, t) })
	stopWaiting := func(ctx context.Context) bool {
		return d.Hangs != nil && len(d.indexed(ctx, t.Path)) > 0 && d.Hangs.Check(ctx, t) && provisional() != nil
	}
	resp, err := hang.Call(ctx, d.Log, stopWaiting, func(ctx context.Context) (*upstream.Response, error) {
		resp, _, err := d.fetchWhole(ctx, t, o)
		return resp, err
	})
	if err == nil || ctx.Err() != nil {
		return resp, err
	}
	if cacheapi.ReasonOf(err).Missing() {
		ctx, now := context.WithoutCancel(ctx), time.Now()
		_ = d.Jobs.Go(func() {
			if d.readProvisional(ctx, t) != nil {
				d.withdrawProvisional(ctx, t.Module(), now)
			}
		})
	}
	if sourceFailed := errors.Is(err, hang.ErrHangs) || isSourceFailure(cacheapi.Details(err)); !sourceFailed || provisional() == nil {
		return nil, err
	}
	data := provisional()
	return &upstream.Response{Body: io.NopCloser(bytes.NewReader(data)), Size: int64(len(data)), Source: "direct"}, nil
}

func (d *Documents) mayHaveProvisional(t target.Target) bool {
	return (t.Kind == target.Info || t.Kind == target.Mod) && d.HasMovableTags(t)
}

// predatesPurge reports whether content that was fetched at the given time may have been purged since.
func (d *Documents) predatesPurge(m module.Version, fetched time.Time) bool {
	return d.Regions != nil && fetched.Before(d.Regions.PurgeTime(m))
}

// readProvisional returns t from its newest provisional copy, or nil.
func (d *Documents) readProvisional(ctx context.Context, t target.Target) []byte {
	if !d.mayHaveProvisional(t) {
		return nil
	}
	files, _ := d.newestProvisional(ctx, t.Module())
	if t.Kind == target.Info {
		return files.Info
	}
	return files.Mod
}

// newestProvisional returns the newest provisional copy of m on any node, or zero values.
func (d *Documents) newestProvisional(ctx context.Context, m module.Version) (files provisionalCopy, fetched time.Time) {
	name, err := target.ForProvisional(m)
	if err != nil {
		return files, fetched
	}
	newest := d.stored(ctx, name)
	if len(d.indexed(ctx, m.Path)) > 0 {
		asked := time.Now() // a slow node must not make the copy of another seem newer
		if body, age, err := d.Regions.Read(ctx, name); err == nil && asked.Add(-age).After(newest.Fetched) {
			newest = store.Document{Body: body, Fetched: asked.Add(-age)}
		}
	}
	if d.predatesPurge(m, newest.Fetched) || json.Unmarshal(newest.Body, &files) != nil {
		return provisionalCopy{}, time.Time{}
	}
	return files, newest.Fetched
}
