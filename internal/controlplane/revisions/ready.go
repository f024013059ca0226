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
	// Requests wait for the settings until startupWait after the start, and after that for requestWait if a node is usable.
	startupWait = 15 * time.Second
	requestWait = 2 * time.Second
	readyPoll   = 20 * time.Millisecond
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
		if alone {
			return nil
		}
	case foundNodes && s.hasHeard(nodes), time.Since(s.knownAt) >= laggardWait:
		s.ready.Store(true)
		return nil
	}
	return &cacheapi.Error{Reason: cacheapi.Busy, RetryAfter: cacheapi.NoNodeRetryAfter, Text: text + ": ask the proxy operator to check 'ringmod status'"}
}

// Await implements gatewayconfig.Source.
func (s *Store) Await(ctx context.Context) error {
	if s.ready.Load() {
		return nil
	}
	start := time.Now()
	for {
		err := s.Ready()
		if err == nil {
			return nil
		}
		mayArrive := time.Since(s.opened) < startupWait || (time.Since(start) < requestWait && len(s.cfg.Nodes()) > 0)
		if !mayArrive && s.cfg.Unreachable != nil {
			return cmp.Or(s.cfg.Unreachable(), err)
		}
		if !mayArrive || work.Sleep(ctx, readyPoll) != nil {
			return err
		}
	}
}
