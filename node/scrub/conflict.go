package scrub

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxConflicts          = 1 << 10 // that wait
	conflictRetryInterval = 10 * time.Minute
	conflictTimeout       = 10 * time.Minute
	// sameAge is how much the ages of two copies may differ by without one being the
	// older: two nodes must not come to different ends.
	ageTolerance = time.Minute
)

// Ends of conflicts, for metrics.
const (
	kept      = "kept"      // our copy stays
	replaced  = "replaced"  // by the other
	undecided = "undecided" // both stay where they are
	refused   = "refused"   // upstream has other bytes than were recorded
)

// conflict is a copy at another node that has other bytes than ours.
type conflict struct {
	target target.Target
	holder string
	sum    [32]byte
	h1     string
	stored int64 // when, in milliseconds since 1970 by our clock
}

// Conflict says that another node holds other bytes than this one under the same name.
// It never blocks: where too much waits, the nodes will compare again.
func (s *Scrubber) Conflict(t target.Target, holder string, theirs *ringmodv1.Copy) {
	if len(theirs.GetSha256()) != sha256.Size || !t.Kind.Immutable() || !hasFixedContent(t) {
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
	select {
	case s.conflicts <- queued:
		s.lastQueued.Add(c, time.Now())
	default:
	}
}

// resolve ends a conflict and logs how.
func (s *Scrubber) resolve(ctx context.Context, c conflict) {
	limited, cancel := context.WithTimeout(ctx, conflictTimeout)
	defer cancel()
	end, err := s.decide(limited, c)
	if end == "" || ctx.Err() != nil {
		return
	}
	s.metrics.conflicts.WithLabelValues(end).Inc()
	s.log.ErrorContext(ctx, "conflicting replicas compared", "key", c.target.String(), "peer", c.holder, "theirs", fmt.Sprintf("%x", c.sum), "outcome", end, "err", err)
}

// decide does what a conflict asks for. No end: there is none any more.
func (s *Scrubber) decide(ctx context.Context, c conflict) (end string, err error) {
	t, name := c.target, c.target.String()
	err = s.cfg.Disk.Check(ctx, name, func(int, time.Duration) error { return nil })
	ours, statErr := s.cfg.Disk.Stat(name)
	switch err = errors.Join(err, statErr); {
	case errors.Is(err, fs.ErrNotExist), err == nil && ours.SHA256 == c.sum: // what was bad is being repaired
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
	return replaced, nil
}

// yields reports whether theirs is to be preferred to ours. Both nodes must come to the
// same end, each from its own side.
func (s *Scrubber) peerWins(ctx context.Context, t target.Target, ours store.Entry, c conflict) (bool, error) {
	var confirmed [2]bool
	for i, h1 := range []string{ours.H1, c.h1} {
		var err error
		if confirmed[i], err = s.cfg.Node.Vet(ctx, t, h1); err != nil && cache.ReasonOf(err) != cache.Mismatch {
			return false, err
		}
	}
	if confirmed[0] != confirmed[1] {
		return confirmed[1], nil
	}
	older := ours.Stored.Sub(time.UnixMilli(c.stored)) // how much theirs is
	if older.Abs() < ageTolerance {
		return string(c.sum[:]) < string(ours.SHA256[:]), nil
	}
	return older > 0, nil
}

func (s *Scrubber) replaceWithPeerCopy(ctx context.Context, t target.Target, c conflict) error {
	obj, err := s.cfg.Nodes.Get(ctx, c.holder, cache.Request{Target: t, Mode: cache.Peek, Hops: 1}, wire.Options{})
	if err != nil {
		return err
	}
	if obj.SHA256 != c.sum {
		_ = obj.Body.Close()
		return errors.New("the other node's copy changed during the repair")
	}
	return s.cfg.Node.Replace(ctx, t, obj)
}
