// Package publisher creates module versions in the archive of a cluster, for modules that have no
// repository.
//
// The zip of a version is created first, and only where no file has its name: that one write
// decides between all that publish the version, in whatever process. Its go.mod, its .info and its
// line in lists follow from the zip. So a publisher that dies in between leaves a version that the
// next one completes, whether it brings the same content or loses.
//
// A version that a node holds, or upstream has, is taken as well, and archived as any other. An
// upstream that does not answer within upstreamLimit has none.
package publisher

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/singleflight"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/refresh"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/archive"
	"github.com/ringmod/ringmod/node/verify"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	upstreamLimit = 5 * time.Second  // for whether a version is there already
	trialLimit    = 10 * time.Second // for whether the archive can decide
	patience      = 15 * time.Second // with an archive that fails, from the first failure on
	maxText       = 16 << 20         // bytes of any file but a zip
	versionFiles  = 3                // .info, .mod and .zip
	maxCreated    = 1024             // versions that wait to be held by nodes
	holdLimit     = 5 * time.Minute  // for one of them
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
}

// Publisher publishes for one node. Its methods may be called concurrently.
type Publisher struct {
	cfg   Config
	turns work.KeyLock // by zip, so that those who lose need not write all of it first

	created chan target.Target // zips that nodes are still to hold

	trial   singleflight.Group
	verdict atomic.Pointer[verdict] // nil: the archive is still to be tried
}

// verdict is what the trial of the archive has shown.
type verdict struct{ refused error }

// New returns a Publisher. It does no I/O.
func New(cfg Config) *Publisher {
	return &Publisher{cfg: cfg, created: make(chan target.Target, maxCreated)}
}

// Run finds out whether the archive can decide between two publishers, however long it is down. Then it
// has nodes hold what is created.
func (p *Publisher) Run(ctx context.Context) error {
	for pause := time.Second; p.cfg.Archive != nil && p.verdict.Load() == nil && ctx.Err() == nil; pause = min(2*pause, time.Minute) {
		if p.able(ctx) != nil {
			_ = work.Sleep(ctx, pause)
		}
	}
	for known := p.verdict.Load(); known != nil && known.refused == nil; {
		select {
		case zip := <-p.created:
			p.hold(ctx, zip)
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// hold fetches a version from the archive, to the nodes that it belongs to: operators ask them what there is.
func (p *Publisher) hold(ctx context.Context, zip target.Target) {
	ctx, cancel := context.WithTimeout(ctx, holdLimit)
	defer cancel()
	for _, kind := range []target.Kind{target.Info, target.Mod, target.Zip} {
		t, err := zip.Sibling(kind)
		if err != nil {
			return
		}
		obj, err := p.cfg.Node.Get(ctx, cache.Request{Target: t, Whole: true, Refresh: refresh.Number()})
		if err != nil {
			p.cfg.Logger.DebugContext(ctx, "published version not fetched", "key", t.String(), "err", err)
			return
		}
		_ = obj.Body.Close()
	}
}

// able returns why nothing can be published.
func (p *Publisher) able(ctx context.Context) error {
	if p.cfg.Archive == nil {
		return &cache.Error{Reason: cache.Denied, Text: "nothing can be published here: the nodes have no archive to keep it in (--archive)"}
	}
	if known := p.verdict.Load(); known != nil {
		return known.refused
	}
	select {
	case tried := <-p.trial.DoChan("", func() (any, error) { return nil, p.try(context.WithoutCancel(ctx)) }):
		return tried.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *Publisher) try(ctx context.Context) error {
	_, err := unhung(ctx, p, trialLimit, func(ctx context.Context) (any, error) { return nil, archive.TryCreate(ctx, p.cfg.Archive) })
	if err != nil && !errors.Is(err, archive.ErrOverwrites) {
		return failing(err)
	}
	if err != nil {
		p.cfg.Logger.WarnContext(ctx, "archive cannot decide between two publishers, publishing is refused", "err", err)
		err = &cache.Error{
			Reason: cache.Denied, Err: err,
			Text: "nothing can be published here: the archive would let a second publisher replace what the first has created (it does not heed If-None-Match): publishing needs another store, or a folder",
		}
	}
	p.verdict.Store(&verdict{err})
	return err
}

func failing(err error) error {
	return &cache.Error{Reason: cache.Busy, Source: "archive", Text: err.Error(), RetryAfter: 5 * time.Second, Err: err}
}

// Publish creates m with the first size bytes of zip. Errors are *cache.Error, Malformed for a zip
// that is none of m, or that of ctx.
func (p *Publisher) Publish(ctx context.Context, m module.Version, zip io.ReaderAt, size int64) (*ringmodv1.PublishResponse, error) {
	if err := p.Check(ctx, m); err != nil {
		return nil, err
	}
	v, err := p.read(ctx, m, zip, size)
	if err != nil {
		return nil, err
	}
	defer v.done()
	resp, err := p.persist(ctx, v)
	if err != nil {
		return nil, err
	}
	if err := p.cfg.Purges.CheckVersion(m); err != nil { // meanwhile
		return nil, errors.Join(err, p.remove(ctx, v))
	}
	select {
	case p.created <- v.zip:
	default: // a client will ask for it
	}
	resp.Omitted, resp.Included, resp.Unlisted = v.report.GetOmitted(), v.report.GetIncluded(), v.report.GetUnlisted()
	return resp, nil
}

// persist creates v, and goes on for a while where the archive fails.
func (p *Publisher) persist(ctx context.Context, v *version) (*ringmodv1.PublishResponse, error) {
	for failed := (time.Time{}); ; {
		resp, err := unhung(ctx, p, archive.Patience(v.content.Size()), func(ctx context.Context) (*ringmodv1.PublishResponse, error) { return p.create(ctx, v) })
		if _, said := errors.AsType[*cache.Error](err); err == nil || said || ctx.Err() != nil {
			return resp, err
		}
		if failed.IsZero() {
			failed = time.Now()
		}
		if time.Since(failed) > patience || errors.Is(err, errHangs) {
			return nil, failing(err)
		}
		if work.Sleep(ctx, time.Second) != nil {
			return nil, ctx.Err() // its cause would be taken for the archive's word
		}
	}
}

// create lets the archive decide, and completes the version that it has then.
func (p *Publisher) create(ctx context.Context, v *version) (*ringmodv1.PublishResponse, error) {
	leave, err := p.turns.Lock(ctx, v.zip.String())
	if err != nil {
		return nil, ctx.Err()
	}
	defer leave()
	begun, order := v.begun, refresh.Number() // so that no absence counts which is remembered
	if p.isKnown(ctx, v, order) {
		theirs, err := p.there(ctx, v.zip, order)
		if err != nil {
			return nil, err
		}
		_ = theirs.Body.Close()
		return outcome(v, theirs.H1, begun), p.listWhole(ctx, v.zip)
	}
	v.begun = true
	existing, err := p.cfg.Archive.Create(ctx, v.zip.String(), v.content)
	if err != nil {
		return nil, err
	}
	if existing == nil {
		return outcome(v, v.h1, true), p.complete(ctx, v.zip, v.mod, time.Now())
	}
	theirs, err := p.there(ctx, v.zip, order)
	if err != nil {
		return nil, err
	}
	defer theirs.Body.Close()
	mod, err := goMod(v.Version, theirs.Body.(io.ReaderAt), theirs.Size) //nolint:errcheck,forcetypeassert // see there
	if err != nil {
		return outcome(v, theirs.H1, begun), nil // it is none that was published
	}
	return outcome(v, theirs.H1, begun), p.complete(ctx, v.zip, mod, existing.Modified)
}

// outcome is what has become of v, in whose place there is a zip with that hash. It may be ours.
func outcome(v *version, there string, ours bool) *ringmodv1.PublishResponse {
	resp := &ringmodv1.PublishResponse{Outcome: ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CONFLICT, H1: there}
	switch {
	case there == v.h1 && ours:
		resp.Outcome = ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CREATED
	case there == v.h1:
		resp.Outcome = ringmodv1.PublishOutcome_PUBLISH_OUTCOME_HELD
	}
	return resp
}

// isKnown reports whether the cluster, the archive or upstream has a .info of that version.
func (p *Publisher) isKnown(ctx context.Context, v *version, order uint64) bool {
	t, err := v.zip.Sibling(target.Info)
	if err != nil {
		return false // v would have been refused
	}
	ctx, cancel := context.WithTimeout(ctx, upstreamLimit)
	defer cancel()
	obj, err := p.cfg.Node.Get(ctx, cache.Request{Target: t, Whole: true, Refresh: order})
	if err == nil {
		_ = obj.Body.Close()
	}
	return err == nil
}

// there opens the zip that others get. Its Body is an io.ReaderAt.
func (p *Publisher) there(ctx context.Context, zip target.Target, order uint64) (*cache.Object, error) {
	obj, err := p.cfg.Node.Get(ctx, cache.Request{Target: zip, Whole: true, Refresh: order})
	if err != nil {
		return nil, fmt.Errorf("reading the version that is there: %v", err) //nolint:errorlint // it may be tried again
	}
	if _, ok := obj.Body.(io.ReaderAt); !ok || obj.H1 == "" {
		return nil, errors.Join(errors.New("the version that is there has no hash"), obj.Body.Close())
	}
	return obj, nil
}

// complete writes what follows from the zip of a version, as far as it is missing.
func (p *Publisher) complete(ctx context.Context, zip target.Target, mod []byte, published time.Time) error {
	info := fmt.Appendf(nil, `{"Version":%q,"Time":%q,"Origin":{"VCS":%q}}`, zip.Version, published.UTC().Format(time.RFC3339), verify.Published)
	if _, err := p.cfg.Archive.Create(ctx, beside(zip, "mod"), archive.Bytes(mod)); err != nil {
		return err
	}
	if _, err := p.cfg.Archive.Create(ctx, beside(zip, "info"), archive.Bytes(info)); err != nil {
		return err
	}
	return p.list(ctx, zip)
}

// beside returns the name of another file of a zip's version, or the beginning of all.
func beside(zip target.Target, suffix string) string {
	return strings.TrimSuffix(zip.String(), "zip") + suffix
}

// list names a version in the list of its module, by the .info that the archive has.
func (p *Publisher) list(ctx context.Context, zip target.Target) error {
	info, err := archive.Read(ctx, p.cfg.Archive, beside(zip, "info"), maxText)
	if err != nil {
		return err
	}
	return archive.AddVersion(ctx, p.cfg.Archive, zip.Module(), info)
}

// listWhole is list for a version that may be upstream's, and is listed when all of it has been archived.
func (p *Publisher) listWhole(ctx context.Context, zip target.Target) error {
	files := 0
	for _, err := range p.cfg.Archive.List(ctx, beside(zip, ""), "") {
		if err != nil {
			return err
		}
		files++
	}
	if files < versionFiles {
		return nil
	}
	return p.list(ctx, zip)
}

// remove takes back what was created while an operator has purged it.
func (p *Publisher) remove(ctx context.Context, v *version) error {
	for _, suffix := range []string{"info", "mod", "zip"} {
		if err := p.cfg.Archive.Remove(ctx, beside(v.zip, suffix)); err != nil {
			return err
		}
	}
	return archive.DropVersions(ctx, p.cfg.Archive, v.Path, func(version string) bool {
		return p.cfg.Purges.CheckVersion(module.Version{Path: v.Path, Version: version}) != nil
	})
}
