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
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/hang"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/upstream"
	"github.com/ringmod/ringmod/node/verify"
)

// This file keeps provisional copies of the .info and .mod of a private tag. Commands need those files in an outage, but
// storing them fixes the version's content, and the author may still move a tag that no client has requested.
// A provisional copy therefore counts as no file of the version. It only stands in for a source that fails.

// maxProvisional limits the copies that a node renews after a webhook or refresh.
const maxProvisional = 4096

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

// KeepProvisional implements completion.Modules.
func (d *Documents) KeepProvisional(ctx context.Context, m module.Version, zip target.Target) error {
	name, err := target.ForProvisional(m)
	if err != nil {
		return err
	}
	coordinator := d.Routes.First(cacheapi.Request{Target: zip})
	if doc := d.awaitNearby(ctx, name, zip, coordinator); !doc.Fetched.IsZero() || !coordinator.Self {
		return nil
	}
	return d.FetchProvisional(ctx, m)
}

// FetchProvisional implements completion.Modules.
func (d *Documents) FetchProvisional(ctx context.Context, m module.Version) error {
	if last, ok := d.provisional.Peek(m); ok && time.Since(last) < FreshFor {
		return nil
	}
	requested, files := time.Now(), provisionalCopy{Version: m.Version}
	var err error
	if files.Mod, err = d.fetchWithoutStoring(ctx, m, target.Mod); err == nil {
		files.Info, err = d.fetchWithoutStoring(ctx, m, target.Info)
	}
	switch {
	case cacheapi.ReasonOf(err).Missing():
		files = provisionalCopy{Version: m.Version}
	case err != nil:
		return err
	}
	d.provisional.Add(m, requested)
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

// TakeOutdatedProvisional implements completion.Modules.
func (d *Documents) TakeOutdatedProvisional() (outdated []module.Version) {
	for _, m := range d.provisional.Keys() {
		if fetched, ok := d.provisional.Peek(m); ok && d.Jobs.Orders.Latest(m.Path).Given.After(fetched) {
			d.provisional.Remove(m)
			outdated = append(outdated, m)
		}
	}
	return outdated
}

// withdrawProvisional empties the provisional copy of a file that the source no longer has, in the background.
func (d *Documents) withdrawProvisional(ctx context.Context, t target.Target) {
	ctx, now := context.WithoutCancel(ctx), time.Now()
	_ = d.Jobs.Go(func() {
		if d.readProvisional(ctx, t) != nil {
			_ = d.saveProvisional(ctx, t.Path, provisionalCopy{Version: t.Version}, now) // the name has just been read
		}
	})
}

func (d *Documents) fetchWithoutStoring(ctx context.Context, m module.Version, kind target.Kind) ([]byte, error) {
	t, err := target.ForVersion(m, kind)
	if err != nil {
		return nil, err
	}
	if err := d.Purges.Check(t.String()); err != nil {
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
		d.withdrawProvisional(ctx, t)
	}
	if sourceFailed := errors.Is(err, hang.ErrHangs) || isSourceFailure(cacheapi.Details(err)); !sourceFailed || provisional() == nil {
		return nil, err
	}
	data := provisional()
	return &upstream.Response{Body: io.NopCloser(bytes.NewReader(data)), Size: int64(len(data)), Source: "direct"}, nil
}

// mayHaveProvisional is false for a version that was ever purged, because its copy may have the purged content.
func (d *Documents) mayHaveProvisional(t target.Target) bool {
	isSmallFile := t.Kind == target.Info || t.Kind == target.Mod
	return isSmallFile && d.HasMovableTags(t) && (d.Regions == nil || !d.Regions.WasPurged(t))
}

// readProvisional returns the newest provisional copy of t on any node, or nil.
func (d *Documents) readProvisional(ctx context.Context, t target.Target) []byte {
	name, err := target.ForProvisional(t.Module())
	if err != nil || !d.mayHaveProvisional(t) {
		return nil
	}
	own := d.stored(ctx, name)
	newest := own.Body
	if len(d.indexed(ctx, t.Path)) > 0 {
		if body, age, err := d.Regions.Read(ctx, name); err == nil && age < time.Since(own.Fetched) {
			newest = body
		}
	}
	var files provisionalCopy
	switch {
	case json.Unmarshal(newest, &files) != nil:
		return nil
	case t.Kind == target.Info:
		return files.Info
	default:
		return files.Mod
	}
}
