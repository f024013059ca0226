package prober_test

import (
	"context"
	"crypto/sha256"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// expire makes a source with three samples reject its login, and lets a client notice that.
func (h *host) expire(outcome prober.Outcome) {
	h.get("a b c")
	h.set("", outcome)
	h.get("new")
}

func (h *host) testCount() int {
	synctest.Wait()
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.requests)
}

func TestRejectedLoginIsSentOnceAtDoublingIntervalsWhileClientsFail(t *testing.T) {
	t.Parallel()
	for _, outcome := range []prober.Outcome{prober.LoginRejected, prober.LoginRequired} {
		synctest.Test(t, func(t *testing.T) {
			p, _ := start(t, new(tabletest.DB))
			h := newHost(p, "team", true)
			h.expire(outcome)
			for i, minutes := range []int{1, 2, 4, 8, 16, 32, 60, 60} {
				for range 6 * minutes {
					h.get("a new")
					if n, got := h.testCount(), reported(p); n != i+1 || got != "team" {
						t.Fatalf("in the interval of %d minutes: got %d logins and %q, want %d and team", minutes, n, got, i+1)
					}
					time.Sleep(10 * time.Second)
				}
			}
		})
	}
}

func TestChangedCredentialsAreTestedImmediately(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := start(t, new(tabletest.DB))
		h := newHost(p, "team", true)
		var token atomic.Uint32
		h.source.Fingerprint = func(context.Context, target.Target) [sha256.Size]byte { return [sha256.Size]byte{byte(token.Load())} }
		h.expire(prober.LoginRejected)
		time.Sleep(70 * time.Minute)

		token.Add(1)
		atOnce, soon, later := h.testsIn(3*time.Second), h.testsIn(50*time.Second), h.testsIn(20*time.Second)
		if len(atOnce) != 1 || len(soon) != 0 || len(later) != 1 {
			t.Errorf("another bad token: got the tests %q, %q and %q, want one immediately and one after a minute", atOnce, soon, later)
		}

		h.set("", prober.Supplied)
		token.Add(1)
		time.Sleep(3 * time.Second)
		if got := reported(p); got != "" {
			t.Errorf("a good token: got %q", got)
		}
	})
}

func TestSuccessOfAClientEndsTheReportAndTheBackoff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := start(t, new(tabletest.DB))
		h := newHost(p, "team", true)
		h.expire(prober.LoginRejected)
		time.Sleep(70 * time.Minute)
		h.set("", prober.Supplied)
		h.get("a")
		if got := reported(p); got != "" {
			t.Errorf("got %q", got)
		}
		before := h.testCount()
		h.expire(prober.LoginRejected)
		time.Sleep(time.Minute)
		if n := h.testCount() - before; n != 2 {
			t.Errorf("got %d tests in the first minute of the next rejection, want 2", n)
		}
	})
}

func TestRejectedLoginDelaysNoTestOfAnotherEntry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := start(t, new(tabletest.DB))
		red, blue := newHost(p, "red", true), newHost(p, "blue", true)
		red.expire(prober.LoginRejected)
		time.Sleep(70 * time.Minute)
		blue.expire(prober.Unavailable)
		during := reported(p)
		blue.set("", prober.Supplied)
		time.Sleep(6 * time.Second)
		if after := reported(p); during != "red ERRORS" || after != "red" {
			t.Errorf("got %q, and then %q", during, after)
		}
	})
}

func TestDeletedPublicRepositoryThatDemandsALoginDoesNotEndTheTest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, _ := start(t, new(tabletest.DB))
		h := newHost(p, "no login", true)
		for _, path := range []string{"git.test/a", "git.test/deleted"} {
			p.Supplied(h.source, prober.Sample{Group: path, File: target.MustParse(path + "/@v/list"), Anonymous: true})
		}
		h.set("deleted", prober.LoginRequired)
		h.set("typo", prober.LoginRequired)
		h.get("typo")
		if got := reported(p); got != "" {
			t.Errorf("got %q", got)
		}
	})
}

// workingPeer is another node, which the source has just supplied.
type workingPeer struct{ grpc.ClientConnInterface }

func (p workingPeer) Conn(string) (grpc.ClientConnInterface, error) { return p, nil }
func (workingPeer) Usable(string) bool                              { return true }

func (workingPeer) Invoke(_ context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	reply.(*ringmodv1.ListSamplesResponse).SuppliedAge = durationpb.New(time.Second)
	return nil
}

func TestAnotherNodesSuccessCausesOneTestInEachInterval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg, view := configWith(new(tabletest.DB)), ringtest.View(t, ringtest.Node("self", "eu"), ringtest.Node("other", "eu"))
		cfg.Peers = peersync.Cluster{Self: "self", Region: "eu", View: func() *ring.View { return view }, Nodes: workingPeer{}}
		p := prober.New(cfg)
		go func() { _ = p.Run(t.Context()) }()
		h := newHost(p, "team", true)
		h.expire(prober.LoginRejected)
		time.Sleep(5 * time.Second)
		for _, minutes := range []int{1, 2, 4, 8} {
			if got := h.testsIn(time.Duration(minutes) * time.Minute); len(got) != 2 {
				t.Errorf("in the interval of %d minutes: got the tests %q, want an early and a scheduled one", minutes, got)
			}
		}
		h.set("", prober.Supplied)
		time.Sleep(15 * time.Second)
		if got := reported(p); got != "" {
			t.Errorf("after the repair: got %q", got)
		}
	})
}
