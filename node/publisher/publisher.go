// Package publisher writes uploaded module versions, which need no repository, to the archive.
//
// The zip is written first, with a conditional create. That write picks the winner among concurrent
// publishers, even across processes. The go.mod, the .info and the list entry are derived from the
// zip, so if a publisher crashes, the next one completes the version, even if its own content is
// rejected.
//
// A version that a node or upstream already has counts as existing, and is archived through
// Config.Secure. An upstream that does not respond within lookupTimeout is assumed not to have it.
//
// Package gateway/publish receives uploads over HTTP, and package modpack decides which files a zip keeps.
package publisher

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/singleflight"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/writeonce"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	lookupTimeout   = 5 * time.Second  // for checking whether a version already exists
	probeTimeout    = 10 * time.Second // for probing the archive's conditional writes
	retryWindow     = 15 * time.Second // how long to retry after the archive's first failure
	maxText         = 16 << 20         // size limit of a .info file read from the archive
	maxPrefetches   = 1024             // maximum published versions waiting to be cached
	prefetchTimeout = 5 * time.Minute  // for caching one version
)

// Node is the node on which the publisher runs. *node.Node implements it.
type Node interface {
	Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error)
	// Vet checks h1 against the checksum database that covers t, if there is one.
	Vet(ctx context.Context, t target.Target, h1 string) (confirmed bool, err error)
}

// Purges reports whether a version is purged. *purge.Set implements it.
type Purges interface {
	CheckVersion(m module.Version) error
	// Ordered returns when m was last purged, or that purge was lifted.
	Ordered(m module.Version) time.Time
}

// Copies compares a new version with the files that the nodes of all regions have cached but not yet archived.
type Copies interface {
	// BeginPublishing makes imports of the version wait on all nodes, until end is called.
	BeginPublishing(zip target.Target) (end func())
	// CheckCopies fails if a copy of the zip or its .mod has another hash, or may exist on a node that is down.
	CheckCopies(ctx context.Context, zip target.Target, h1, modH1 string) error
}

// Config configures a Publisher.
type Config struct {
	Archive  archive.Store // if nil, publishing is disabled
	Node     Node
	Copies   Copies // nil without a cluster
	Purges   Purges
	Verifier *verify.Verifier
	Logger   *slog.Logger

	// Guarded, if set, wraps Archive for access to module files; see archiver.Keeper.Guarded.
	Guarded archive.Store
	// Secure archives a cached file immediately; see archiver.Keeper.Secure. If Secure is nil, the
	// file is archived later.
	Secure   func(ctx context.Context, t target.Target, obj *cacheapi.Object) error
	ReadOnly bool // the archive must not be written
}

// Publisher publishes versions on one node. Its methods are safe for concurrent use.
type Publisher struct {
	cfg   Config
	files writeonce.Files
	locks work.KeyLock // by zip name, so that concurrent Publish calls for a version write only one zip

	prefetches chan target.Target // zips of published versions that are waiting to be cached

	probes  singleflight.Group
	verdict atomic.Pointer[verdict] // nil until a probe is conclusive
}

// verdict records whether the archive supports publishing. If it does, err is nil.
type verdict struct{ err error }

// New returns a Publisher. It does no I/O.
func New(cfg Config) *Publisher {
	p := &Publisher{cfg: cfg, files: writeonce.Files{Store: cmp.Or(cfg.Guarded, cfg.Archive), Verifier: cfg.Verifier}, prefetches: make(chan target.Target, maxPrefetches)}
	if cfg.ReadOnly {
		p.verdict.Store(&verdict{&cacheapi.Error{Reason: cacheapi.Denied, Text: "publishing is disabled: the archive is read-only (--archive-read-only)"}})
	}
	return p
}

// Run probes the archive for conditional writes, retrying until the result is conclusive. If
// publishing is possible, it then prefetches published versions until ctx is done.
func (p *Publisher) Run(ctx context.Context) error {
	backoff := work.Backoff{Min: time.Second, Max: time.Minute}
	for failures := 0; p.cfg.Archive != nil && p.verdict.Load() == nil && ctx.Err() == nil; failures++ {
		if p.checkEnabled(ctx) != nil {
			_ = work.Sleep(ctx, backoff.Delay(failures))
		}
	}
	if v := p.verdict.Load(); v != nil && v.err == nil {
		work.Consume(ctx, p.prefetches, p.prefetch)
	}
	return nil
}

// prefetch caches a published version on its replicas, so that admin commands list it.
func (p *Publisher) prefetch(ctx context.Context, zip target.Target) {
	ctx, cancel := context.WithTimeout(ctx, prefetchTimeout)
	defer cancel()
	for _, kind := range []target.Kind{target.Info, target.Mod, target.Zip} {
		t, err := zip.Sibling(kind)
		if err != nil {
			return
		}
		if err := cacheapi.Discard(p.cfg.Node.Get(ctx, cacheapi.Request{Target: t, Whole: true, Refresh: refresh.Number()})); err != nil {
			p.cfg.Logger.DebugContext(ctx, "failed to cache published version", "key", t.String(), "err", err)
			return
		}
	}
}

// checkEnabled fails if publishing is not possible, probing the archive if that is not yet known.
func (p *Publisher) checkEnabled(ctx context.Context) error {
	if p.cfg.Archive == nil {
		return &cacheapi.Error{Reason: cacheapi.Denied, Text: "publishing is disabled: the nodes have no archive (--archive)"}
	}
	if v := p.verdict.Load(); v != nil {
		return v.err
	}
	select {
	case result := <-p.probes.DoChan("", func() (any, error) { return nil, p.probe(context.WithoutCancel(ctx)) }):
		return result.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *Publisher) probe(ctx context.Context) error {
	_, err := runDetached(ctx, p, probeTimeout, func(ctx context.Context) (any, error) { return nil, archive.TryCreate(ctx, p.cfg.Archive) })
	if err != nil && !errors.Is(err, archive.ErrOverwrites) {
		return archiveUnavailable(err)
	}
	if err != nil {
		p.cfg.Logger.WarnContext(ctx, "archive does not support conditional writes, publishing is disabled", "err", err)
		err = &cacheapi.Error{
			Reason: cacheapi.Denied, Err: err,
			Text: "publishing is disabled: the archive ignores If-None-Match, so a published version could be overwritten: use another store or a directory",
		}
	}
	p.verdict.Store(&verdict{err})
	return err
}

func archiveUnavailable(err error) error {
	return &cacheapi.Error{Reason: cacheapi.Busy, Source: "archive", Text: err.Error(), RetryAfter: 5 * time.Second, Err: err}
}

// Publish publishes the first size bytes of zip as m. Errors are *cacheapi.Error, the context's error
// or a local disk error. The error's reason is Malformed if zip is not a valid module zip for m.
func (p *Publisher) Publish(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
	if err := p.Check(ctx, m); err != nil {
		return nil, err
	}
	v, err := p.prepare(ctx, m, zip, size)
	if err != nil {
		return nil, err
	}
	defer v.release()
	if cluster := p.cfg.Copies; cluster != nil {
		defer cluster.BeginPublishing(v.zip)()
		if err := cluster.CheckCopies(ctx, v.zip, v.h1, modhash.Mod(v.mod)); err != nil {
			return nil, err
		}
	}
	resp, err := p.createWithRetries(ctx, v)
	if err != nil {
		return nil, err
	}
	work.TrySend(p.prefetches, v.zip) // the queue is full; the first download will cache the version
	resp.Omitted, resp.Included, resp.Unlisted = v.report.GetOmitted(), v.report.GetIncluded(), v.report.GetUnlisted()
	return resp, nil
}

func (p *Publisher) createWithRetries(ctx context.Context, v *version) (*ringmodv1.PublishResponse, error) {
	a := &attempt{Publisher: p, version: v, purgedAt: p.cfg.Purges.Ordered(v.Version)}
	for firstFailure := (time.Time{}); ; {
		resp, err := runDetached(ctx, p, archive.Patience(v.content.Size()), a.run)
		if _, final := errors.AsType[*cacheapi.Error](err); err == nil || final || ctx.Err() != nil {
			return resp, err
		}
		if firstFailure.IsZero() {
			firstFailure = time.Now()
		}
		if time.Since(firstFailure) > retryWindow || errors.Is(err, errTimeout) {
			return nil, archiveUnavailable(err)
		}
		if work.Sleep(ctx, time.Second) != nil {
			return nil, ctx.Err() // not context.Cause, which could be mistaken for an archive error
		}
	}
}
