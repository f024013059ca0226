package presence

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// fixedMembers is a member table that never changes.
type fixedMembers struct {
	states  map[string]ring.State
	joinErr error
}

func (f fixedMembers) Members() (all []member.Status) {
	for id, state := range f.states {
		all = append(all, member.Status{Entry: ring.Member{ID: id, Role: ring.Node, State: state}})
	}
	return all
}

func (fixedMembers) Changed() <-chan struct{} { return nil }

func (f fixedMembers) JoinError() error { return f.joinErr }

// oneRow is a table.DB with a single value.
type oneRow struct {
	table.DB

	value []byte
}

func (r *oneRow) Get(string, ...string) ([][]byte, error) { return [][]byte{r.value}, nil }

func (r *oneRow) Apply(changes ...table.Change) error {
	r.value = changes[0].Value
	return nil
}

func TestRestartedNodeReportsFormerNodesUntilTheyAppearOrTheWaitEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := &oneRow{}
		// run starts n1, keeps it running for a while, and checks which members its gaps name.
		run := func(members fixedMembers, d time.Duration, want ...string) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			r := openRoster("n1", members, db)
			r.run(ctx)
			var got []string
			for _, gap := range r.gaps() {
				got = append(got, gap.GetMember())
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Errorf("with %v after %v: got gaps for %q, want %q", members.states, d, got, want)
			}
		}
		alone := map[string]ring.State{"n1": ring.Active}
		run(fixedMembers{states: map[string]ring.State{"n1": ring.Active, "n2": ring.Active, "n3": ring.Active}}, time.Second)
		run(fixedMembers{states: alone}, time.Second, "n2", "n3")
		run(fixedMembers{states: map[string]ring.State{"n1": ring.Active, "n3": ring.Left}}, time.Second, "n2")
		run(fixedMembers{states: alone}, time.Hour)
		run(fixedMembers{states: alone}, time.Second)
		run(fixedMembers{states: alone, joinErr: errors.New("no seed responds")}, time.Second, "")
	})
}

func TestPurgeIsUnconfirmedByAFormerNodeUntilItIsForgotten(t *testing.T) {
	t.Parallel()
	r := Open(Config{Membership: fixedMembers{}, Tables: &oneRow{value: []byte("n2")}, Conns: noConns{}, Logger: slog.New(slog.DiscardHandler)})
	wantUnconfirmed := func(want ...string) {
		t.Helper()
		resp := &ringmodv1.PurgeResponse{}
		if r.ConfirmPurge(t.Context(), resp); !slices.Equal(resp.GetUnconfirmed(), want) {
			t.Errorf("unconfirmed: %q, want %q", resp.GetUnconfirmed(), want)
		}
	}
	wantUnconfirmed("n2")
	r.cfg.Peers = peersync.Cluster{View: func() *ring.View { return ringtest.View(t) }}
	if _, err := r.Forget(t.Context(), &ringmodv1.SetStateRequest{MemberId: "n2"}, nil, status.Error(codes.NotFound, "")); err != nil {
		t.Fatal(err)
	}
	wantUnconfirmed()
}

type noConns struct{}

func (noConns) Conn(string) (grpc.ClientConnInterface, error) { return nil, fanout.ErrNoNode }
