package cluster

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
)

// hedged calls the first node and, if that is slow and the budget allows, also the second. The
// hedge never starts a fill. If neither succeeds, hedged returns the first node's error.
func (s *search) hedged(ctx context.Context, first, second candidate, mode cacheapi.Mode) (reply, error) {
	if second.id == "" {
		ctx, cancel := context.WithCancel(ctx)
		o := s.call(ctx, cancel, s.query, first, mode)
		return o.reply, o.err
	}
	race := s.race(2)
	race.start(ctx, s.query, first, mode)
	delay := hedgeDelay(first)
	if started := s.first.sentTo(first.id); started != nil {
		delay -= time.Since(started.Sent)
	}
	timer := time.NewTimer(delay)
	defer timer.Stop()
	hedgeTimer := timer.C
	var failed error // the first node's error
	for {
		select {
		case <-hedgeTimer:
			if !s.budget.hedge() {
				s.metrics.hedge("denied")
				timer.Reset(wire.Heartbeat) // other requests may replenish the budget by then
				continue
			}
			hedgeTimer = nil
			race.start(ctx, s.query, second, cacheapi.OnlyIfCached)
			continue
		case o := <-race.outcomes:
			race.running--
			switch {
			case o.err == nil:
				race.end(o.node.id)
				if o.node.id == second.id {
					s.metrics.hedge("won")
				} else if len(race.calls) > 1 {
					s.metrics.hedge("lost")
				}
				return o.reply, nil
			case o.node.id == first.id:
				failed, hedgeTimer = o.err, nil
			default:
				s.recordHedge(ctx, o)
			}
		}
		// If the first node is down or busy, wait for the hedge, which doubles as the failover.
		action := stepAfter(failed, mode, s.immutable)
		needsNoFailover := failed != nil && action != stepNext && action != stepRetry
		if race.running == 0 || needsNoFailover {
			race.end("")
			return reply{}, failed
		}
	}
}

// recordHedge records a miss or failure of the hedge, so that the search does not repeat the call.
func (s *search) recordHedge(ctx context.Context, o outcome) {
	switch stepAfter(o.err, cacheapi.OnlyIfCached, s.immutable) {
	case stepFill:
		s.recordMiss(o.node, o.err)
	case stepNext, stepRetry:
		if ctx.Err() != nil {
			return
		}
		s.failed = append(s.failed, o.node.id)
		if unresponsive(o.err) {
			s.down = append(s.down, o.node.id)
		}
		if isOverloaded(o.err) || cacheapi.ReasonOf(o.err) == cacheapi.Busy {
			s.busyErr = o.err
		}
	}
}

// Minimum hedge delays, which apply however low a node's recent latency is.
const (
	hedgeLocal = 5 * time.Millisecond   // same zone
	hedgeNear  = 15 * time.Millisecond  // same region
	hedgeFar   = 100 * time.Millisecond // another region
)

func hedgeDelay(n candidate) time.Duration {
	floor := hedgeNear
	switch {
	case n.far:
		floor = max(hedgeFar, 2*n.stats.RTT)
	case n.local:
		floor = hedgeLocal
	}
	return max(floor, n.stats.P95)
}
