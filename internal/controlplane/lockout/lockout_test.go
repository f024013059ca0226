package lockout

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/controlplane/clusterstate"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/ring"
)

var discard = slog.New(slog.DiscardHandler)

// rejectedBy returns a current rejection for each fault, by the nodes n0, n1 and so on.
func rejectedBy(faults ...identity.Fault) (all []identity.Rejection) {
	for i, fault := range faults {
		all = append(all, identity.Rejection{Peer: identity.Identity{ID: fmt.Sprint("n", i)}, Fault: fault, Err: identity.ErrRejected, Last: time.Now()})
	}
	return all
}

// briefly returns a context that lets a watch run for a few checks.
func briefly(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*checkInterval)
	t.Cleanup(cancel)
	return ctx
}

func TestNodeIsLockedOutOnlyIfNoneAcceptsItAndItIsAtFaultOrOutnumbered(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		rejections []identity.Rejection
		up         string
		joinErr    error
		want       error
	}{
		"the others are down":     {joinErr: errors.New("timeout")},
		"the others are at fault": {rejections: rejectedBy(identity.PeerFault, identity.PeerFault)},
		"one against one":         {rejections: rejectedBy(identity.EitherFault)},
		"two against one":         {rejections: rejectedBy(identity.EitherFault, identity.EitherFault), want: identity.ErrLockedOut},
		"at fault":                {rejections: rejectedBy(identity.OwnFault), up: "n0", want: identity.ErrLockedOut},
		"another node accepts it": {rejections: rejectedBy(identity.OwnFault), up: "n1"},
		"the seeds reject it":     {joinErr: identity.ErrLockedOut, want: identity.ErrLockedOut},
	} {
		synctest.Test(t, func(t *testing.T) {
			var l Tracker
			_ = l.WatchNode(briefly(t), Node{
				Rejections: func() []identity.Rejection { return tt.rejections },
				Others:     func() []ring.Member { return []ring.Member{{ID: "n0"}, {ID: "n1"}} },
				Up:         func(id string) bool { return id == tt.up },
				JoinError:  func() error { return tt.joinErr },
			}, discard)
			if err := l.Err(); !errors.Is(err, tt.want) {
				t.Errorf("%s: got %v, want %v", name, err, tt.want)
			}
		})
	}
}

func TestGatewayIsLockedOutFromARejectionUntilTheNextContact(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var l Tracker
		before, after, noNode := time.Now().Add(-time.Second), time.Now().Add(time.Second), errors.New("no node")
		for _, step := range []struct {
			name        string
			rejections  []identity.Rejection
			contact     time.Time
			ready, want error
		}{
			{"the node is at fault", rejectedBy(identity.PeerFault), before, noNode, nil},
			{"another node is reachable", rejectedBy(identity.OwnFault), before, nil, nil},
			{"rejected", rejectedBy(identity.EitherFault), before, noNode, identity.ErrLockedOut},
			{"the nodes go down", nil, before, noNode, identity.ErrLockedOut},
			{"contact after the rejection", rejectedBy(identity.OwnFault), after, noNode, nil},
		} {
			_ = l.WatchGateway(briefly(t), Gateway{
				Rejections: func() []identity.Rejection { return step.rejections },
				Contact:    func() time.Time { return step.contact },
				Ready:      func() error { return step.ready },
			}, discard)
			if err := l.Err(); !errors.Is(err, step.want) {
				t.Errorf("%s: got %v, want %v", step.name, err, step.want)
			}
		}
	})
}

func TestGatewayThatMayHaveMissedAPurgeRefusesEveryObject(t *testing.T) {
	t.Parallel()
	const purged = "a.test/purged/@v/v1.0.0.zip"
	set := purge.NewSet()
	if _, err := set.Write([]purge.Name{{Name: purged}}, false, ""); err != nil {
		t.Fatal(err)
	}
	unknown := clusterstate.Open(t.Context(), clusterstate.Config{})
	for name, tt := range map[string]struct {
		state   *lockedOut
		expired func() bool
		refuses bool
	}{
		"accepted":                    {},
		"locked out for four minutes": {state: &lockedOut{contact: time.Now().Add(-4 * time.Minute)}},
		"locked out for five minutes": {state: &lockedOut{contact: time.Now().Add(-5 * time.Minute)}, refuses: true},
		"never accepted":              {state: &lockedOut{}, refuses: true},
		"edge with recent contact":    {expired: func() bool { return false }},
		"edge without recent contact": {expired: func() bool { return true }, refuses: true},
	} {
		l := &Tracker{Expired: tt.expired}
		l.state.Store(tt.state)
		purges, state := Purges{set, l}, ClusterState{unknown, l}
		if err := purges.Check("a.test/m/@v/v1.0.0.zip"); (err != nil) != tt.refuses || (err != nil && cacheapi.ReasonOf(err) != cacheapi.Busy) {
			t.Errorf("%s: got %v", name, err)
		}
		if err := purges.Check(purged); cacheapi.ReasonOf(err) != cacheapi.Purged {
			t.Errorf("%s: got %v for a purged object", name, err)
		}
		if err := state.Known(); err == nil || (cacheapi.ReasonOf(err) == cacheapi.Busy) != tt.refuses {
			t.Errorf("%s: Known() = %v", name, err)
		}
	}
}
