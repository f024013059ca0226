package direct

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/gitobj"
	"github.com/ringmod/ringmod/internal/sys/command"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/direct/internal/clone"
	"github.com/ringmod/ringmod/node/direct/internal/layout"
	"github.com/ringmod/ringmod/node/direct/internal/refs"
	"github.com/ringmod/ringmod/node/direct/internal/shared"
)

// headLifetime is how long the default branch is taken to be the same while no branch moves.
const headLifetime = 30 * time.Second

// attempt is one try at serving a request from a git repository.
type attempt struct {
	*request

	loc      location
	module   layout.Module
	since    time.Time // the listing must not be older
	repeated bool      // an earlier attempt has failed

	listed      listing       // zero until list is called
	clone       *clone.Clone  // nil until open is called
	format      gitobj.Format // of the repository; set with clone
	objects     *gitobj.Repo  // reads clone
	leaveReader func()        // nil unless the attempt may use objects
}

// withRepository calls do, and once more with new refs after a failure that need not last. If the
// clone proves to be damaged, the second call gets a new one.
func (r *request) withRepository(ctx context.Context, loc location, do func(*attempt) error) error {
	m, err := layout.New(r.target.Path, loc.Tag)
	if err != nil {
		return err
	}
	try := func(since time.Time) (retry bool, err error) {
		a := &attempt{request: r, loc: loc, module: m, since: since, repeated: !since.IsZero()}
		defer a.close()
		if err = do(a); err == nil || ctx.Err() != nil {
			return false, err
		}
		retry, check := recoveryFrom(err)
		if check && a.clone != nil {
			a.clone.DiscardIfDamaged(ctx, a.format)
		}
		return retry, err
	}
	retry, err := try(time.Time{})
	if !retry {
		return err
	}
	if isOwnDiskFull(err.Error()) {
		r.clones.Clear()
	}
	_, err = try(time.Now())
	return err
}

// recoveryFrom reports whether a second attempt may succeed after err, and whether the clone may have caused it.
func recoveryFrom(err error) (retry, check bool) {
	if _, moved := errors.AsType[*movedError](err); moved {
		return true, false
	}
	if e, ok := errors.AsType[*hostError](err); ok {
		retry = e.fetching && (e.reason == cacheapi.Broken || e.reason.Absent())
		return retry, retry && (e.pattern == nil || damage.MatchString(remoteLines.ReplaceAllString(e.output, "")))
	}
	_, classified := errors.AsType[*cacheapi.Error](err)
	tooLarge := errors.Is(err, command.ErrOutputTooLarge) || errors.Is(err, gitobj.ErrTooLarge)
	interrupted := errors.Is(err, command.ErrStalled) || errors.Is(err, shared.ErrStopped)
	final := classified || isRefusal(err) || isInvalid(err) || tooLarge || interrupted
	return !final, !final
}

func (a *attempt) close() {
	if a.objects != nil {
		_ = a.objects.Close()
	}
	if a.clone != nil {
		a.clone.Release()
	}
	if a.leaveReader != nil {
		a.leaveReader()
	}
}

// acquireReader waits until few enough requests are reading clones.
func (a *attempt) acquireReader(ctx context.Context) (err error) {
	a.leaveReader, err = a.readers.Enter(ctx, a.target.Kind == target.Zip, cacheapi.Options{Group: a.loc.URL})
	return err
}

// awaitHost calls wait without a reader and its git process, because thousands of requests may be waiting for a host.
// While most readers are free, it keeps both, which saves starting git again.
func (a *attempt) awaitHost(ctx context.Context, wait func() error) error {
	if a.objects == nil || a.leaveReader == nil || a.readers.Load().Active <= a.cfg.AtOnce {
		return wait()
	}
	a.objects.StopReading()
	a.leaveReader()
	a.leaveReader = nil
	err := wait()
	return cmp.Or(err, a.acquireReader(ctx))
}

// list sets a.listed. If current is set, it does not reuse a listing from before the request.
func (a *attempt) list(ctx context.Context, current bool) (err error) {
	if current && a.since.Before(a.began) {
		a.since = a.began
	}
	if a.listed.began.IsZero() || a.listed.began.Before(a.since) {
		err = a.awaitHost(ctx, func() (err error) {
			a.listed, err = a.listing(ctx, a.loc, a.since)
			return err
		})
	}
	return err
}

// open sets a.clone and a.objects. hash is any hash from the repository.
func (a *attempt) open(ctx context.Context, hash string) (err error) {
	if a.clone != nil {
		return nil
	}
	if err := a.acquireReader(ctx); err != nil {
		return err
	}
	if a.clone, err = a.clones.Acquire(a.repositoryKey(a.loc)); err != nil {
		return err
	}
	a.format = gitobj.FormatOf(hash)
	if err := a.clone.Verify(a.format); err != nil {
		return err
	}
	a.objects, err = a.clone.Borrow()
	return err
}

// openListed is like open, for the repository of a.listed.
func (a *attempt) openListed(ctx context.Context) error {
	if len(a.listed.refs) == 0 {
		return notFound("the repository has no commits")
	}
	return a.open(ctx, a.listed.refs[0].Commit)
}

// snapshot is the module in one commit.
type snapshot struct {
	commit gitobj.Commit
	root   layout.Root
}

// commitOf reads the commit of a ref, which it fetches if necessary.
func (a *attempt) commitOf(ctx context.Context, ref refs.Ref) (gitobj.Commit, error) {
	if err := a.open(ctx, ref.Commit); err != nil {
		return gitobj.Commit{}, err
	}
	commit, err := a.objects.Commit(ctx, ref.Commit)
	if errors.Is(err, gitobj.ErrMissing) {
		var tips clone.Tips
		err = a.awaitHost(ctx, func() (err error) {
			tips, err = a.clone.FetchCommit(ctx, a.remote(), ref, a.listed.refs)
			return err
		})
		if err == nil {
			commit, err = a.objects.Commit(ctx, ref.Commit)
		}
		if errors.Is(err, gitobj.ErrMissing) && tips != nil {
			err = &movedError{ref.Name, tips}
		}
	}
	if errors.Is(err, gitobj.ErrWrongType) {
		err = notFound(ref.Name + " does not name a commit")
	}
	return commit, err
}

// snapshotOf finds the module at a ref.
func (a *attempt) snapshotOf(ctx context.Context, ref refs.Ref) (snapshot, error) {
	if _, err := a.commitOf(ctx, ref); err != nil {
		return snapshot{}, err
	}
	return a.snapshotAt(ctx, ref.Commit)
}

// snapshotAt finds the module in a commit that the clone has.
func (a *attempt) snapshotAt(ctx context.Context, hash string) (s snapshot, err error) {
	if s.commit, err = a.objects.Commit(ctx, hash); err != nil {
		return s, err
	}
	s.root, err = a.module.Find(func(name string) ([]byte, bool, error) { return a.objects.ReadFile(ctx, s.commit, name) })
	if isInvalid(err) {
		err = fmt.Errorf("%w at revision %.12s", err, hash)
	}
	return s, err
}

// head fetches the commit of the default branch. Listings lack it, because 'git ls-remote' can request HEAD
// only together with the refs of all pull requests.
func (a *attempt) head(ctx context.Context) (refs.Ref, error) {
	if err := a.openListed(ctx); err != nil {
		return refs.Ref{}, err
	}
	notBefore := a.oldest(headLifetime)
	if a.since.After(notBefore) {
		notBefore = a.since
	}
	var hash string
	err := a.awaitHost(ctx, func() (err error) {
		hash, err = a.clone.FetchHead(ctx, a.remote(), a.listed.refs.WithPrefix(refs.Branches), notBefore)
		return err
	})
	if errors.Is(err, clone.ErrNoHead) {
		err = notFound(err.Error())
	}
	return refs.Ref{Name: refs.Head, Object: hash, Commit: hash}, err
}
