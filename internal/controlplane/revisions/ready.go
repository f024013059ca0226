package revisions

import (
	"cmp"
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// laggardWait is how long a gateway that has settings waits for the remaining nodes, which may have newer ones.
	laggardWait = time.Second
	// Requests wait for the settings as long as they would for a node: discoveryWait while none is usable, and otherwise
	// responseWait. The time counts from the first request of each waitPeriod, so that a command does not wait for each file.
	discoveryWait = 5 * time.Second
	responseWait  = 15 * time.Second
	waitPeriod    = 30 * time.Second
	readyPoll     = 20 * time.Millisecond
)

// Ready returns an error until the member's gateway knows which settings to use.
func (s *Store) Ready() error {
	if s.ready.Load() {
		return nil
	}
	nodes, alone := s.cfg.Nodes(), s.cfg.ServesAlone != nil && s.cfg.ServesAlone()
	s.mu.Lock()
	defer s.mu.Unlock()
	text := "no node has told this gateway the cluster's tokens and rules yet"
	foundNodes := len(nodes) > 0 || !s.cfg.Seeded
	switch {
	case s.invalid != nil || s.damaged != nil:
		text = "this gateway cannot load the cluster's tokens and rules"
	case s.knownAt.IsZero():
		if alone && s.missing() == "" {
			return nil
		}
	case s.missing() != "":
		text = "this gateway requires " + s.missing() + " from the cluster, and none have been applied"
	case foundNodes && s.hasHeard(nodes), time.Since(s.knownAt) >= laggardWait:
		s.ready.Store(true)
		return nil
	}
	return refusal(text)
}

func refusal(text string) error {
	return &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: cacheapi.NoNodeRetryAfter, Text: text + ": ask the proxy operator to check 'ringmod status'"}
}

// missing names a file that the gateway requires and the settings lack, or returns "". It requires s.mu.
func (s *Store) missing() string {
	switch {
	case s.cfg.Own.GetRequiresTokens() && !s.hasTokens:
		return "tokens"
	case s.cfg.Own.GetRequiresRules() && !s.hasRules:
		return "rules"
	}
	return ""
}

// LacksRequiredFile reports whether the gateway requires a file that the settings lack.
func (s *Store) LacksRequiredFile() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.missing() != ""
}

// HealthCheck is like Ready, but waits in the first moments of the process. The settings are about to arrive then, and a load
// balancer would keep clients away for seconds after one failed check.
func (s *Store) HealthCheck() error {
	const startupTime = laggardWait + time.Second/2
	for poll := time.Tick(readyPoll); time.Since(s.opened) < startupTime && s.Ready() != nil; {
		<-poll
	}
	return s.Ready()
}

// Await implements gatewayconfig.Source.
func (s *Store) Await(ctx context.Context) error {
	if s.ready.Load() {
		return nil
	}
	s.mu.Lock()
	if time.Since(s.waitStart) >= waitPeriod {
		s.waitStart = time.Now()
	}
	start := s.waitStart
	s.mu.Unlock()
	for {
		err := s.Ready()
		if err == nil {
			return nil
		}
		if s.LacksRequiredFile() && s.isCurrent(time.Now()) { // only an operator can change that
			return err
		}
		mayArrive := time.Since(start) < discoveryWait || (time.Since(start) < responseWait && len(s.cfg.Nodes()) > 0)
		if !mayArrive && s.cfg.Unreachable != nil {
			return cmp.Or(s.cfg.Unreachable(), err)
		}
		if !mayArrive || work.Sleep(ctx, readyPoll) != nil {
			return err
		}
	}
}
