// Package publisher publishes module versions that have no repository to the cluster's archive.
//
// The zip is written first, with a conditional create. That write decides between concurrent
// publishers in any process. The go.mod, the .info and the list entry are derived from the zip, so
// if a publisher crashes, the next one completes the version, even if its own content is rejected.
//
// A version that a node or upstream already has counts as existing, and is archived before Publish
// returns. An upstream that does not respond within upstreamLimit is assumed not to have it.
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

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/refresh"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/archive"
	"github.com/ringmod/ringmod/node/internal/archivefile"
	"github.com/ringmod/ringmod/node/verify"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	lookupTimeout   = 5 * time.Second  // for whether a version is there already
	probeTimeout    = 10 * time.Second // for whether the archive can decide
	retryWindow     = 15 * time.Second // with an archive that fails, from the first failure on
	maxText         = 16 << 20         // bytes of any file but a zip
	maxPrefetches   = 1024             // versions that wait to be held by nodes
	prefetchTimeout = 5 * time.Minute  // for one of them
)

// Node is the one that the publisher belongs to; *node.Node is one.
type Node interface {
	Get(ctx context.Context, req cache.Request) (*cache.Object, error)
	// Vet shows a hash to the checksum database that covers t, if one does.
	Vet(ctx context.Context, t target.Target, h1 string) (confirmed bool, err error)
}

// Purges tell what operators have removed; *purge.Set does.
type Purges interface {
	CheckVersion(m module.Version) error
}

// Config says what a Publisher works with.
type Config struct {
	Archive  archive.Store // nil = there is none, and nothing can be published
	Node     Node
	Purges   Purges
	Verifier *verify.Verifier
	Logger   *slog.Logger

	// Guarded is Archive as archiver.Keeper.Archive returns it; nil = Archive.
	Guarded archive.Store
	// Secure archives a cached file, see archiver.Keeper.Secure; nil = that is left to the archiver.
	Secure   func(ctx context.Context, t target.Target, obj *cache.Object) error
	ReadOnly bool // the archive must not be written
}

// Publisher publishes for one node. Its methods may be called concurrently.
type Publisher struct {
	cfg   Config
	files archivefile.Files
	locks work.KeyLock // by zip, so that those who lose need not write all of it first

	prefetches chan target.Target // zips that nodes are still to hold

	probes  singleflight.Group
	verdict atomic.Pointer[verdict] // nil: the archive is still to be tried
}

// verdict is what the trial of the archive has shown.
type verdict struct{ err error }

// New returns a Publisher. It does no I/O.
func New(cfg Config) *Publisher {
	p := &Publisher{cfg: cfg, files: archivefile.Files{Store: cmp.Or(cfg.Guarded, cfg.Archive), Verifier: cfg.Verifier}, prefetches: make(chan target.Target, maxPrefetches)}
	if cfg.ReadOnly {
		p.verdict.Store(&verdict{&cache.Error{Reason: cache.Denied, Text: "publishing is disabled: the archive is read-only (--archive-read-only)"}})
	}
	return p
}

// Run finds out whether the archive can decide between two publishers, however long it is down. Then it
// has nodes hold what is created.
func (p *Publisher) Run(ctx context.Context) error {
	backoff := work.Backoff{Min: time.Second, Max: time.Minute}
	for failures := 0; p.cfg.Archive != nil && p.verdict.Load() == nil && ctx.Err() == nil; failures++ {
		if p.checkEnabled(ctx) != nil {
			_ = work.Sleep(ctx, backoff.Delay(failures))
		}
	}
	for v := p.verdict.Load(); v != nil && v.err == nil; {
		select {
		case zip := <-p.prefetches:
			p.prefetch(ctx, zip)
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// hold fetches a version from the archive, to the nodes that it belongs to: operators ask them what there is.
func (p *Publisher) prefetch(ctx context.Context, zip target.Target) {
	ctx, cancel := context.WithTimeout(ctx, prefetchTimeout)
	defer cancel()
	for _, kind := range []target.Kind{target.Info, target.Mod, target.Zip} {
		t, err := zip.Sibling(kind)
		if err != nil {
			return
		}
		obj, err := p.cfg.Node.Get(ctx, cache.Request{Target: t, Whole: true, Refresh: refresh.Number()})
		if err != nil {
			p.cfg.Logger.DebugContext(ctx, "failed to cache published version", "key", t.String(), "err", err)
			return
		}
		_ = obj.Body.Close()
	}
}

// able returns why nothing can be published.
func (p *Publisher) checkEnabled(ctx context.Context) error {
	if p.cfg.Archive == nil {
		return &cache.Error{Reason: cache.Denied, Text: "publishing is disabled: the nodes have no archive (--archive)"}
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
		err = &cache.Error{
			Reason: cache.Denied, Err: err,
			Text: "publishing is disabled: the archive ignores If-None-Match, so a published version could be overwritten: use another store or a directory",
		}
	}
	p.verdict.Store(&verdict{err})
	return err
}

func archiveUnavailable(err error) error {
	return &cache.Error{Reason: cache.Busy, Source: "archive", Text: err.Error(), RetryAfter: 5 * time.Second, Err: err}
}

// Publish creates m with the first size bytes of zip. Errors are *cache.Error, Malformed for a zip
// that is none of m, or that of ctx.
func (p *Publisher) Publish(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
	if err := p.Check(ctx, m); err != nil {
		return nil, err
	}
	v, err := p.prepare(ctx, m, zip, size)
	if err != nil {
		return nil, err
	}
	defer v.release()
	resp, err := p.createWithRetries(ctx, v)
	if err != nil {
		return nil, err
	}
	select {
	case p.prefetches <- v.zip:
	default: // a client will ask for it
	}
	resp.Omitted, resp.Included, resp.Unlisted = v.report.GetOmitted(), v.report.GetIncluded(), v.report.GetUnlisted()
	return resp, nil
}

// persist creates v, and goes on for a while where the archive fails.
func (p *Publisher) createWithRetries(ctx context.Context, v *version) (*ringmodv1.PublishResponse, error) {
	a := &attempt{Publisher: p, version: v, purgedAt: p.lastPurge(v.Version)}
	for firstFailure := (time.Time{}); ; {
		resp, err := runDetached(ctx, p, archive.Patience(v.content.Size()), a.run)
		if _, final := errors.AsType[*cache.Error](err); err == nil || final || ctx.Err() != nil {
			return resp, err
		}
		if firstFailure.IsZero() {
			firstFailure = time.Now()
		}
		if time.Since(firstFailure) > retryWindow || errors.Is(err, errTimeout) {
			return nil, archiveUnavailable(err)
		}
		if work.Sleep(ctx, time.Second) != nil {
			return nil, ctx.Err() // its cause would be taken for the archive's word
		}
	}
}
