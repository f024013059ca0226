package clone

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/modules/gitobj"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/sys/command"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/direct/internal/refs"
)

const (
	// maxPrefetch limits a history that no request is waiting for.
	maxPrefetch = 64 << 20
	// maxBases limits the commits of each kind that the fetch of a single one names, so that the host omits their files.
	maxBases        = 8
	measureInterval = 250 * time.Millisecond
	// wholeDepth completes the history of the wanted commits. With one more, git would complete that of all bases too.
	wholeDepth = math.MaxInt32 - 1
	// fetchedHead is the ref that receives the host's HEAD.
	fetchedHead = "refs/fetched/head"
)

// Errors of Remote.Fetch after which a clone fetches in another way.
var (
	ErrNoShallow   = errors.New("the host does not support shallow fetches")
	ErrHashRefused = errors.New("the host refuses to send a commit by its hash")
	ErrNoHead      = errors.New("the repository has no commits on its default branch")
)

var errPrefetchTooLarge = errors.New("the history is too large to prefetch")

// Remote is a repository on its host.
type Remote struct {
	URL string
	// Plain restricts fetches to what any host supports: refs by name, and history without shallow bases.
	Plain bool
	// Fetch runs 'git fetch' in the repository at dir. A depth of 0 means no limit.
	Fetch func(ctx context.Context, dir string, refspecs []string, depth int) error
}

// RemoveLeftovers prepares the dir of Remote.Fetch for another try. A failed git can leave a lock, a
// partial pack, or a whole one that it has not checked.
func RemoveLeftovers(dir string) {
	_ = os.Remove(filepath.Join(dir, "shallow.lock"))
	files, _ := os.ReadDir(packFile(dir, ""))
	for _, file := range files {
		_ = os.Remove(packFile(dir, file.Name()))
	}
}

// FetchedBytes returns the size of the whole and partial packs in the dir of Remote.Fetch, without the indexes that git has built.
// It overestimates the traffic after a small change to a large file, because git adds the bases of deltas to a pack.
func FetchedBytes(dir string) (bytes int64) {
	files, _ := os.ReadDir(packFile(dir, ""))
	for _, file := range files {
		if name := file.Name(); strings.HasSuffix(name, ".pack") || strings.HasPrefix(name, "tmp_pack_") {
			bytes += sizeOf(packFile(dir, name))
		}
	}
	return bytes
}

// run fetches the part of b that has not arrived while it was queued.
func (c *Clone) run(ctx context.Context, remote Remote, b *batch) error {
	held, err := c.Borrow()
	if err != nil {
		return err
	}
	defer func() { _ = held.Close() }()
	wanted := refs.Listing(slices.Collect(maps.Keys(b.wanted)))
	if b.history {
		if wanted, err = c.Incomplete(ctx, held, wanted); err != nil {
			return err
		}
	} else if len(c.currentManifest().Packs) > 0 {
		wanted = sliceutil.Filter(wanted, func(r refs.Ref) bool { return !hasCommit(ctx, held, r.Commit) })
	}
	held.StopReading() // many fetches may be waiting for the host
	for byName := remote.Plain; len(wanted) > 0; {
		depth := c.depthFor(remote, b)
		err := c.fetch(ctx, remote, b, wanted, byName, depth)
		switch {
		case errors.Is(err, ErrNoShallow) && depth > 0:
			c.fetches.noShallow.Store(true)
		case errors.Is(err, ErrHashRefused) && !byName:
			byName = true
		case errors.Is(err, ErrNoHead) && slices.ContainsFunc(wanted, isHead):
			wanted = slices.DeleteFunc(wanted, isHead)
		case err != nil, depth == 1:
			return err
		default:
			return c.recordFetched(ctx, held, wanted, b.tips)
		}
	}
	return nil
}

func isHead(r refs.Ref) bool { return r.Name == refs.Head }

func hasCommit(ctx context.Context, repo *gitobj.Repo, hash string) bool {
	if hash == "" {
		return false
	}
	_, err := repo.Commit(ctx, hash)
	return err == nil
}

// depthFor returns the depth of a fetch. Only a clone's first history builds on its single commits. Later, the
// host could end the negotiation at those, before it has learned of the history that the clone has.
func (c *Clone) depthFor(remote Remote, b *batch) int {
	switch m := c.currentManifest(); {
	case c.fetches.noShallow.Load():
		return 0
	case !b.history:
		return 1
	case len(m.Complete) == 0 && len(m.Single) > 0 && !remote.Plain:
		return wholeDepth
	}
	return 0
}

// recordFetched records the history that a fetch has completed.
func (c *Clone) recordFetched(ctx context.Context, held *gitobj.Repo, wanted refs.Listing, tips Tips) error {
	if err := c.recordComplete(ctx, held, slices.Collect(maps.Values(tips))); err != nil {
		return err
	}
	_, err := c.Incomplete(ctx, held, sliceutil.Filter(wanted, func(r refs.Ref) bool { return r.Commit != "" }))
	return err
}

// refspecs returns the arguments that fetch wanted. With patterns, a ref that the host lacks does not fail the others.
func refspecs(wanted refs.Listing, byName, patterns bool) []string {
	specs := sliceutil.Map(wanted, func(r refs.Ref) string {
		name := r.Name
		switch {
		case !byName && r.Object != "":
			return r.Object
		case isHead(r):
			return "+HEAD:" + fetchedHead
		case !patterns && name != "":
		case strings.HasPrefix(name, refs.Tags):
			name = refs.Tags + "*"
		default:
			name = refs.Branches + "*"
		}
		return "+" + name + ":" + name
	})
	slices.Sort(specs)
	return slices.Compact(specs)
}

// fetch runs one fetch in a temporary repository, adopts its pack, and sets b.tips.
func (c *Clone) fetch(ctx context.Context, remote Remote, b *batch, wanted refs.Listing, byName bool, depth int) error {
	repo, err := c.Borrow()
	if err != nil {
		return err
	}
	defer func() { _ = repo.Close() }()
	if err := offerBases(repo, c.currentManifest(), depth); err != nil {
		return err
	}
	fetchCtx, done := c.watchSize(ctx, repo, b)
	err = remote.Fetch(fetchCtx, repo.Dir, refspecs(wanted, byName, b.history && len(wanted) > 1), depth)
	if err != nil {
		err = cmp.Or(context.Cause(fetchCtx), err)
	}
	done()
	if err != nil {
		return err
	}
	if err := packLooseObjects(ctx, repo); err != nil {
		return err
	}
	if byName || slices.ContainsFunc(wanted, isHead) {
		if b.tips, err = readTips(ctx, repo); err != nil {
			return err
		}
	}
	var singles []string
	if depth == 1 {
		singles = last(slices.AppendSeq(wanted.Commits(), maps.Values(b.tips)), maxBases)
		singles = sliceutil.Filter(singles, func(hash string) bool { return hasCommit(ctx, repo, hash) })
	}
	repo.StopReading() // Windows cannot move an open pack
	c.noteFetch(ctx, remote.URL, sizeOf(packFile(repo.Dir, "")))
	err = c.adopt(repo, func(m *manifest) { m.Single = withRecent(m.Single, singles, maxBases) })
	c.set.Trim(0)
	c.combineIfFragmented(ctx)
	return err
}

func readTips(ctx context.Context, repo *gitobj.Repo) (Tips, error) {
	tips := Tips{}
	cmd := repo.Git("for-each-ref", "--format=%(objectname) %(refname)", refs.Branches, fetchedHead)
	cmd.Stdout = command.Lines(func(line string) {
		hash, name, _ := strings.Cut(line, " ")
		if name == fetchedHead {
			name = refs.Head
		}
		tips[name] = hash
	})
	return tips, cmd.Run(ctx)
}

// offerBases gives repo refs to commits that the clone has. Git names those to the host, which omits their objects.
func offerBases(repo *gitobj.Repo, m manifest, depth int) error {
	bases := m.Complete
	if depth > 0 {
		bases = slices.Concat(last(m.Complete, maxBases), m.Single)
		if err := repo.SetShallow(bases...); err != nil {
			return err
		}
	}
	names := map[string]string{}
	for _, commit := range bases {
		names["refs/bases/"+commit] = commit
	}
	return repo.SetRefs(names)
}

// watchSize counts the files of a running fetch against the limit and notes its progress, until done is called. It
// cancels the context if the fetch is of a history that no request needs and that is too large.
func (c *Clone) watchSize(ctx context.Context, repo *gitobj.Repo, b *batch) (_ context.Context, done func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		var counted int64
		for work.Sleep(ctx, measureInterval) == nil {
			if queuing.From(ctx).IsQueued() {
				b.noteProgress()
				continue
			}
			size := sizeOf(packFile(repo.Dir, ""))
			if size != counted {
				b.noteProgress()
			}
			total := c.set.size.Add(size - counted)
			counted = size
			if !b.awaited.Load() && (size > maxPrefetch || total > c.set.cfg.Limit()) {
				cancel(errPrefetchTooLarge)
			} else {
				c.set.Trim(0)
			}
		}
		c.set.size.Add(-counted)
	})
	return ctx, func() {
		cancel(nil)
		watcher.Wait()
	}
}

func (c *Clone) combineIfFragmented(ctx context.Context) {
	f := &c.fetches
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.combining.IsRunning() || len(c.currentManifest().Packs) < maxPacks {
		return
	}
	f.combining = c.start(ctx, func(ctx context.Context) error {
		err := c.combinePacks(ctx)
		if err != nil && ctx.Err() == nil {
			c.set.cfg.Logger.WarnContext(ctx, "cannot combine the packs of a clone", "err", err)
			c.DiscardIfDamaged(ctx, c.packs.format)
		}
		return err
	})
}
