package admin_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/node/lifecycle"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// fakeLeaver hands over one object per second after Drain is called.
type fakeLeaver struct {
	mu            sync.Mutex
	drainErr      error
	started       time.Time
	streamTimeout time.Duration
	declined      int64 // number of objects that other nodes declined
	lost          int64
	waiting       string
	stopsAfter    time.Duration // if nonzero, the node shuts down this long into the drain
}

const drainDuration = 3 * time.Second

func (l *fakeLeaver) Drain(_ context.Context, streamTimeout time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.drainErr == nil && l.started.IsZero() {
		l.started, l.streamTimeout = time.Now(), streamTimeout
	}
	return l.drainErr
}

func (l *fakeLeaver) Handover() (lifecycle.Handover, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	took := time.Since(l.started)
	if l.stopsAfter > 0 && took >= l.stopsAfter {
		return lifecycle.Handover{}, lifecycle.ErrEnded
	}
	left := int64((drainDuration - took) / time.Second)
	return lifecycle.Handover{
		Known: true, Objects: max(0, left), Bytes: 10 * max(0, left), Streams: 1, Gone: took >= drainDuration, Declined: l.declined, Lost: l.lost, Waiting: l.waiting,
	}, nil
}

// newDrainCluster returns a cluster in which n2 can be drained, and n2's Leaver.
func newDrainCluster(t *testing.T, edit ...func(*fakeLeaver)) (*scrubCluster, *fakeLeaver) {
	t.Helper()
	c := newScrubCluster(t)
	l := &fakeLeaver{}
	for _, f := range edit {
		f(l)
	}
	cfg := c.config("n2")
	cfg.Leaver = l
	c.replaceMember("n2", cfg)
	return c, l
}

// drain runs a drain and returns each message's count of remaining objects, the last state and the
// error.
func (c *scrubCluster) drain(ctx context.Context, via string, req *ringmodv1.DrainRequest) (left []uint64, last ringmodv1.MemberState, err error) {
	stream, err := c.operator(via).Drain(ctx, req)
	for err == nil {
		var r *ringmodv1.DrainResponse
		if r, err = stream.Recv(); err == nil {
			left, last = append(left, r.GetObjectsLeft()), r.GetState()
			if r.GetBytesLeft() != 10*r.GetObjectsLeft() || r.GetStreamsLeft() != 1 && last != ringmodv1.MemberState_MEMBER_STATE_LEFT {
				c.t.Errorf("got %v", r)
			}
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return left, last, err
}

// The request is sent once to the draining node and once to another member.
func TestDrainReportsProgressEverySecond(t *testing.T) {
	t.Parallel()
	for _, via := range []string{"n2", "n1"} {
		synctest.Test(t, func(t *testing.T) {
			c, l := newDrainCluster(t)
			left, last, err := c.drain(t.Context(), via, &ringmodv1.DrainRequest{NodeId: "n2", StreamTimeout: durationpb.New(time.Minute)})
			if err != nil || len(left) != 4 || left[0] != 3 || left[3] != 0 || last != ringmodv1.MemberState_MEMBER_STATE_LEFT || l.streamTimeout != time.Minute {
				t.Errorf("via %s: %v, %v, %v with %v for streams, want 3 2 1 0, left, a minute", via, left, last, err, l.streamTimeout)
			}
		})
	}
}

// A second Drain request picks up the progress of the drain that is still running.
func TestDrainContinuesAfterClientDisconnects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newDrainCluster(t)
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		if left, _, err := c.drain(ctx, "n1", &ringmodv1.DrainRequest{NodeId: "n2"}); status.Code(err) != codes.DeadlineExceeded || len(left) != 2 {
			t.Errorf("%v, %v, want two messages", left, err)
		}
		if left, _, err := c.drain(t.Context(), "n1", &ringmodv1.DrainRequest{NodeId: "n2"}); err != nil || left[0] != 1 {
			t.Errorf("%v, %v, want to find 1 object left", left, err)
		}
	})
}

func TestDrainFailsWithAReasonIfTheMemberCannotBeDrained(t *testing.T) {
	t.Parallel()
	state := func(id string, s ring.State) func(*scrubCluster) {
		return func(c *scrubCluster) {
			for i := range c.entries {
				if c.entries[i].ID == id {
					c.entries[i].State = s
				}
			}
		}
	}
	for _, test := range []struct {
		id   string
		edit func(*scrubCluster)
		node func(*fakeLeaver)
		code codes.Code
		want string
	}{
		{"n9", nil, nil, codes.NotFound, "unknown member"},
		{"g1", nil, nil, codes.InvalidArgument, "gateway"},
		{"n2", func(c *scrubCluster) { c.down = []string{"n2"} }, nil, codes.FailedPrecondition, "is down"},
		{"n2", state("n2", ring.Forgotten), nil, codes.FailedPrecondition, "forgotten"},
		{"n2", state("n2", ring.Left), nil, codes.OK, ""},
		{"n2", nil, func(l *fakeLeaver) { l.drainErr = lifecycle.ErrLast }, codes.FailedPrecondition, "no other active node"},
		{"n2", nil, func(l *fakeLeaver) { l.drainErr = errors.New("disk") }, codes.Internal, "disk"},
		{"n2", nil, func(l *fakeLeaver) { l.stopsAfter = time.Second }, codes.Aborted, "drain resumes"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, _ := newDrainCluster(t, func(l *fakeLeaver) {
				if test.node != nil {
					test.node(l)
				}
			})
			if test.edit != nil {
				test.edit(c)
			}
			_, _, err := c.drain(t.Context(), "n1", &ringmodv1.DrainRequest{NodeId: test.id})
			if status.Code(err) != test.code || err != nil && !strings.Contains(err.Error(), test.want) {
				t.Errorf("%s: %v, want %v with %q", test.id, err, test.code, test.want)
			}
		})
	}
	synctest.Test(t, func(t *testing.T) {
		c, l := newDrainCluster(t)
		for _, wait := range []time.Duration{-time.Second, 2 * time.Hour} {
			_, _, err := c.drain(t.Context(), "n2", &ringmodv1.DrainRequest{NodeId: "n2", StreamTimeout: durationpb.New(wait)})
			if status.Code(err) != codes.InvalidArgument || !l.started.IsZero() {
				t.Errorf("stream timeout %v: %v, want InvalidArgument", wait, err)
			}
		}
	})
}

func TestForgettingAMemberThatIsUpRequiresForce(t *testing.T) {
	t.Parallel()
	const forgotten = ringmodv1.MemberState_MEMBER_STATE_FORGOTTEN
	for _, test := range []struct {
		id    string
		state ringmodv1.MemberState
		force bool
		code  codes.Code
		want  string
	}{
		{"n3", forgotten, false, codes.OK, ""},
		{"n2", forgotten, false, codes.FailedPrecondition, "is up"},
		{"n2", forgotten, true, codes.OK, ""},
		{"n9", forgotten, true, codes.NotFound, "unknown member"},
		{"n3", ringmodv1.MemberState_MEMBER_STATE_LEFT, true, codes.InvalidArgument, "Drain"},
		{"n3", 0, false, codes.InvalidArgument, "Drain"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newScrubCluster(t)
			c.down = []string{"n3"}
			resp, err := c.operator("n1").SetState(t.Context(), &ringmodv1.SetStateRequest{MemberId: test.id, State: test.state, Force: test.force})
			if status.Code(err) != test.code || err != nil && !strings.Contains(err.Error(), test.want) {
				t.Errorf("%+v: %v", test, err)
			}
			if m := resp.GetMember(); err == nil && (m.GetId() != test.id || m.GetState() != forgotten) {
				t.Errorf("%+v: got %v", test, m)
			}
		})
	}
}

func TestMemberThatAppearsUpCanBeForgottenIfItFailsHealthChecks(t *testing.T) {
	t.Parallel()
	for b, want := range map[behavior]codes.Code{dead: codes.OK, healthy: codes.FailedPrecondition, noConn: codes.FailedPrecondition} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, entry("n1", "eu", ""), entry("n2", "eu", ""))
			c.behaviors["n2"] = b
			_, err := c.operator("n1").SetState(t.Context(), &ringmodv1.SetStateRequest{MemberId: "n2", State: ringmodv1.MemberState_MEMBER_STATE_FORGOTTEN})
			if status.Code(err) != want || (c.entries[1].State == ring.Forgotten) != (want == codes.OK) {
				t.Errorf("behavior %d: got %v and state %v, want %v", b, err, c.entries[1].State, want)
			}
		})
	}
}

func TestDrainReportsFullReplicationOnlyIfNoNodeDeclinedAnObject(t *testing.T) {
	t.Parallel()
	for _, declined := range []int64{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			c, _ := newDrainCluster(t, func(l *fakeLeaver) { l.declined = declined })
			stream, err := c.operator("n1").Drain(t.Context(), &ringmodv1.DrainRequest{NodeId: "n2"})
			for left := false; !left; {
				var r *ringmodv1.DrainResponse
				if err == nil {
					r, err = stream.Recv()
				}
				left = r.GetState() == ringmodv1.MemberState_MEMBER_STATE_LEFT
				if err != nil || r.GetReplicated() != (left && declined == 0) || r.GetObjectsDeclined() != uint64(declined) {
					t.Fatalf("with %d declined: %v, %v", declined, r, err)
				}
			}
		})
	}
}

func TestDrainWithLostObjectsDoesNotReportFullReplication(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newDrainCluster(t, func(l *fakeLeaver) { l.lost, l.started = 2, time.Now().Add(-drainDuration) })
		stream, err := c.operator("n1").Drain(t.Context(), &ringmodv1.DrainRequest{NodeId: "n2"})
		if err != nil {
			t.Fatal(err)
		}
		if r, err := stream.Recv(); err != nil || r.GetReplicated() || r.GetObjectsLost() != 2 {
			t.Errorf("got %v, %v, want 2 lost and not replicated", r, err)
		}
	})
}

func TestStatusShowsWhyADrainIsBlocked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const waiting = "n3 is down"
		c, _ := newDrainCluster(t, func(l *fakeLeaver) { l.waiting = waiting })
		for i := range c.entries {
			if c.entries[i].ID == "n2" {
				c.entries[i].State = ring.Leaving
			}
		}
		r, err := c.operator("n1").Status(t.Context(), &ringmodv1.StatusRequest{})
		for _, reason := range r.GetHealth().GetReasons() {
			if reason.GetCode() == "node-leaving" && strings.Contains(reason.GetCure(), waiting) {
				return
			}
		}
		t.Errorf("got %v, %v, want node-leaving with %q", r.GetHealth(), err, waiting)
	})
}
