package scrub

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/modbody"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxConflicts          = 1 << 10 // capacity of the conflict queue
	conflictRetryInterval = 10 * time.Minute
	conflictTimeout       = 10 * time.Minute
	// ageTolerance is the difference below which two copies count as equally old. It keeps timing
	// errors from leading the two nodes to different decisions.
	ageTolerance = time.Minute
)

// Outcomes of conflicts, as metric labels.
const (
	kept      = "kept"      // the local copy won
	replaced  = "replaced"  // the peer's copy replaced the local one
	undecided = "undecided" // neither copy was replaced
	refused   = "refused"   // upstream's content differs from the recorded hash
)

// conflict describes a peer's copy whose content differs from the local one.
type conflict struct {
	target target.Target
	holder string
	sum    [32]byte
	h1     string
	stored int64 // when the peer stored it, in Unix milliseconds by the local clock
}

// Conflict queues a check of which copy of t to keep: the local one, or the one on the node whose
// ID is holder. It never blocks: if the queue is full, anti-entropy will find the conflict again.
func (s *Scrubber) Conflict(t target.Target, holder string, theirs *ringmodv1.Copy) {
	if len(theirs.GetSha256()) != sha256.Size || !t.Kind.HasFixedContent() {
		return
	}
	c := conflict{target: t, holder: holder, sum: [32]byte(theirs.GetSha256())}
	s.mu.Lock()
	defer s.mu.Unlock()
	if at, known := s.lastQueued.Get(c); known && time.Since(at) < conflictRetryInterval {
		return
	}
	queued := c
	queued.h1, queued.stored = theirs.GetH1(), time.Now().Add(-theirs.GetStoredAge().AsDuration()).UnixMilli()
	if work.TrySend(s.conflicts, queued) {
		s.lastQueued.Add(c, time.Now())
	}
}

func (s *Scrubber) resolve(ctx context.Context, c conflict) {
	limited, cancel := context.WithTimeout(ctx, conflictTimeout)
	defer cancel()
	end, err := s.decide(limited, c)
	if end == "" || ctx.Err() != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.lastQueued.Remove(conflict{target: c.target, holder: c.holder, sum: c.sum}) // the local copy may still be waiting for the disk
		return
	}
	s.metrics.conflicts.WithLabelValues(end).Inc()
	s.log.ErrorContext(ctx, "conflicting replicas compared", "key", c.target.String(), "peer", c.holder, "theirs", fmt.Sprintf("%x", c.sum), "outcome", end, "err", err)
}

// decide resolves a conflict and returns its outcome, or "" if the conflict no longer exists.
func (s *Scrubber) decide(ctx context.Context, c conflict) (end string, err error) {
	t, name := c.target, c.target.String()
	err = s.cfg.Disk.Check(ctx, name, func(int, time.Duration) error { return nil })
	ours, statErr := s.cfg.Disk.Stat(name)
	switch err = errors.Join(err, statErr); {
	case errors.Is(err, fs.ErrNotExist), err == nil && ours.SHA256 == c.sum: // the local copy is gone or now matches; if it was corrupt, the repair queue handles it
		return "", nil
	case err != nil:
		return undecided, err
	}
	theyWin, err := s.peerWins(ctx, t, ours, c)
	switch {
	case err != nil:
		return undecided, err
	case !theyWin:
		s.cfg.Announce(c.holder, name)
		return kept, nil
	}
	if err := s.replaceWithPeerCopy(ctx, t, c); err != nil {
		return undecided, err
	}
	if t.Kind == target.Zip && !ours.Verified && ours.H1 != c.h1 {
		err = s.replaceMod(ctx, t, c.holder)
	}
	return replaced, err
}

// replaceMod replaces the .mod of a zip that has just come from holder.
func (s *Scrubber) replaceMod(ctx context.Context, zip target.Target, holder string) error {
	mod, _ := zip.Sibling(target.Mod) // zip is valid
	obj, err := s.cfg.Nodes.Get(ctx, holder, cacheapi.Request{Target: mod, Mode: cacheapi.Peek, Hops: 1}, wire.Options{})
	if err != nil {
		return s.cfg.Disk.SetAside(ctx, mod.String(), errors.New("its zip was replaced"))
	}
	return s.cfg.Node.Replace(ctx, mod, obj)
}

// peerWins reports whether the peer's copy should replace the local one. The rule must be
// symmetric, so that both nodes choose the same copy.
func (s *Scrubber) peerWins(ctx context.Context, t target.Target, ours store.Entry, c conflict) (bool, error) {
	var confirmed [2]bool
	for i, h1 := range []string{ours.H1, c.h1} {
		var err error
		if confirmed[i], err = s.cfg.Node.Vet(ctx, t, h1); err != nil && cacheapi.ReasonOf(err) != cacheapi.Mismatch {
			return false, err
		}
	}
	matching := func(h1 string) [2]bool { return [2]bool{h1 != "" && h1 == ours.H1, h1 != "" && h1 == c.h1} }
	if confirmed == [2]bool{} && ours.H1 != c.h1 {
		h1, err := s.archivedHash(ctx, t)
		if err != nil {
			return false, err
		}
		confirmed = matching(h1)
	}
	if t.Kind == target.Mod && confirmed == [2]bool{} { // deciding each file on its own could mix two contents
		confirmed = matching(s.modHashInZip(ctx, t, c.holder))
	}
	if confirmed[0] != confirmed[1] {
		return confirmed[1], nil
	}
	older := ours.Stored.Sub(time.UnixMilli(c.stored)) // positive if the peer's copy is older
	if older.Abs() < ageTolerance {
		return string(c.sum[:]) < string(ours.SHA256[:]), nil
	}
	return older > 0, nil
}

// archivedHash returns the hash of t in the archive, or "" if it has none.
func (s *Scrubber) archivedHash(ctx context.Context, t target.Target) (string, error) {
	if s.cfg.Archive == nil {
		return "", nil
	}
	h1, err := s.cfg.Archive.Hash(ctx, t)
	if cacheapi.ReasonOf(err) == cacheapi.Mismatch { // the file is damaged, so waiting would not help
		return "", nil
	}
	return h1, err
}

func (s *Scrubber) replaceWithPeerCopy(ctx context.Context, t target.Target, c conflict) error {
	obj, err := s.cfg.Nodes.Get(ctx, c.holder, cacheapi.Request{Target: t, Mode: cacheapi.Peek, Hops: 1}, wire.Options{})
	if err != nil {
		return err
	}
	if obj.SHA256 != c.sum {
		_ = obj.Body.Close()
		return errors.New("the other node's copy changed during the repair")
	}
	return s.cfg.Node.Replace(ctx, t, obj)
}

// modHashInZip returns the hash of the go.mod in this node's zip of mod's version, or else in that of holder, or "".
func (s *Scrubber) modHashInZip(ctx context.Context, mod target.Target, holder string) string {
	zip, _ := mod.Sibling(target.Zip) // mod is valid
	req := cacheapi.Request{Target: zip, Mode: cacheapi.Peek, Hops: 1, Unused: true}
	obj, err := s.cfg.Node.Get(ctx, req)
	if err != nil {
		obj, err = s.cfg.Nodes.Get(ctx, holder, req, wire.Options{})
	}
	if err != nil {
		return ""
	}
	if data, _ := modbody.GoMod(zip, obj.Body); data != nil {
		return modhash.Mod(data)
	}
	return ""
}
