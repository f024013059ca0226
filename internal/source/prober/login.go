package prober

import (
	"context"
	"crypto/sha256"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// loginBackoff spaces the tests that end with a rejected login. Hosts lock the account, or ban the address that all
// nodes may share, after a few of those within minutes.
var loginBackoff = work.Backoff{Min: time.Minute, Max: time.Hour}

// credentialsPoll is how often rejected credentials are checked for a change.
const credentialsPoll = 2 * time.Second

// peerPoll is how often a node whose login is rejected asks the others whether theirs has worked.
const peerPoll = 10 * time.Second

// rejection describes the tests in which a source has rejected the same credentials. The zero value means none.
type rejection struct {
	count       int
	file        target.Target // a sample of the last test
	fingerprint [sha256.Size]byte

	began, next time.Time // of the last scheduled test, and of the one after it
	polled      time.Time // when the other nodes were last asked
	testedEarly bool      // another node's success has caused a test since then
}

// isLoginFailure reports whether the host may have counted a failed login.
func (o Outcome) isLoginFailure() bool { return o >= LoginRequired }

// rejects reports whether the outcome of requesting s says enough about the login that it must not be sent again.
// A public repository that was deleted also demands a login.
func (s Sample) rejects(o Outcome) bool {
	return o == LoginRejected || (o == LoginRequired && !s.Anonymous)
}

func (s Source) fingerprint(ctx context.Context, file target.Target) [sha256.Size]byte {
	if s.Fingerprint == nil {
		return [sha256.Size]byte{}
	}
	return s.Fingerprint(ctx, file)
}

// noteRejection postpones the next test of s after one that began at start, with the credentials of r.
func (s *state) noteRejection(r rejection, start time.Time) {
	if !start.Before(s.rejection.next) {
		r.count, r.began, r.polled = s.rejection.count+1, start, start
		r.next = start.Add(loginBackoff.Ceiling(s.rejection.count))
		s.rejection = r
	}
	s.due = s.rejection.next
}

// checkPeers makes a test of s due if the source has supplied another node since it rejected this one, as after
// an account was unlocked. That node may have other credentials, so it happens only once between scheduled tests.
func (p *Prober) checkPeers(ctx context.Context, s *state) {
	p.mu.Lock()
	id, last := s.source.id(), s.rejection
	p.mu.Unlock()
	if last.count == 0 || last.testedEarly || time.Since(last.polled) < peerPoll {
		return
	}
	works := slices.ContainsFunc(p.askPeers(ctx, id), func(resp *ringmodv1.ListSamplesResponse) bool {
		return resp.GetSuppliedAge() != nil && resp.GetSuppliedAge().AsDuration() < time.Since(last.began)-peerTimeout
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	s.rejection.polled = time.Now()
	if works && s.rejection.count > 0 {
		s.rejection.testedEarly, s.due = true, time.Now()
	}
}

// checkCredentials makes a test of s due if its rejected credentials have changed.
func (p *Prober) checkCredentials(ctx context.Context, s *state) {
	p.mu.Lock()
	source, last := s.source, s.rejection
	p.mu.Unlock()
	if last.count == 0 || source.fingerprint(ctx, last.file) == last.fingerprint {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s.rejection, s.due = rejection{}, time.Now()
}
