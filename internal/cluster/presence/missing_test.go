package presence

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// registryWith returns the registry of a single node that has been running for a year.
func registryWith(runs ...*ringmodv1.GatewayRun) *Registry {
	r := &Registry{
		cfg: Config{Membership: fixedMembers{}}, dirty: work.NewSignal(), since: time.Now().AddDate(-1, 0, 0),
		runs: make(map[uint64]*run), missing: make(map[uint64]*run),
	}
	for _, g := range runs {
		r.merge(g)
	}
	return r
}

// silentRun returns a run that lasted for a day, and had its last contact age ago.
func silentRun(n int, age time.Duration) *ringmodv1.GatewayRun {
	id := fmt.Sprint("g", n)
	return &ringmodv1.GatewayRun{BootId: uint64(n), Id: id, Host: id, Address: "[::]:8080", Uptime: durationpb.New(24 * time.Hour), Age: durationpb.New(age)}
}

func TestEdgeIsNotMissingOnceItHasStoppedServing(t *testing.T) {
	t.Parallel()
	edge := silentRun(1, EdgeForgetAfter)
	edge.DiskCache = true
	r := registryWith(edge, silentRun(2, GatewayForgetAfter))
	if got := MissingGateways(r.ownStatus()); !slices.Equal(got, []string{"g2"}) {
		t.Errorf("got %q, want g2", got)
	}
}

func TestMissingGatewayReturnsOnlyWithALaterStartOfItsIDOrAddress(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		id, host    string
		uptime      time.Duration
		wantMissing bool
	}{
		"same ID":                 {"g1", "other", time.Minute, false},
		"same address":            {"other", "g1", time.Minute, false},
		"another gateway":         {"other", "other", time.Minute, true},
		"a twin that was running": {"g1", "g1", time.Hour, true},
	} {
		r := registryWith(silentRun(1, GatewayForgetAfter))
		r.ownStatus()
		next := silentRun(2, 0)
		next.Id, next.Host, next.Uptime = tt.id, tt.host, durationpb.New(tt.uptime)
		r.merge(next)
		if got := MissingGateways(r.ownStatus()); (len(got) > 0) != tt.wantMissing {
			t.Errorf("%s: missing %q", name, got)
		}
	}
}

func TestOldestForgottenGatewayMakesRoomForAMissingOne(t *testing.T) {
	t.Parallel()
	r := registryWith()
	for n := 1; n <= maxMissing+1; n++ {
		g := silentRun(n, time.Duration(1000-n)*time.Hour)
		g.Forgotten = n > 1
		r.mergeMissing(g)
	}
	if len(r.missing) != maxMissing || r.missing[1] == nil || r.missing[2] != nil {
		t.Errorf("got %d records, with the missing one: %t, and with the oldest forgotten one: %t", len(r.missing), r.missing[1] != nil, r.missing[2] != nil)
	}
}

func TestGatewaysBeyondTheLimitStayMissingUntilTheyAreForgottenTogether(t *testing.T) {
	t.Parallel()
	r, n := registryWith(), 0
	for range 2 { // the second overflow follows a forgotten one
		for range maxMissing + 2 {
			n++
			r.mergeMissing(silentRun(n, time.Duration(1000-n)*time.Hour))
		}
		ids := MissingGateways(r.ownStatus())
		if len(ids) != maxMissing+1 {
			t.Fatalf("got %d missing gateways, want %d", len(ids), maxMissing+1)
		}
		for _, id := range ids {
			if id != unlistedID {
				r.forgetMissing(id)
			}
		}
		if got := MissingGateways(r.ownStatus()); !slices.Equal(got, []string{unlistedID}) {
			t.Fatalf("after forgetting the listed ones: got %q", got)
		}
		r.forgetMissing(unlistedID)
		if got := MissingGateways(r.ownStatus()); len(got) > 0 {
			t.Fatalf("after forgetting all: got %q", got)
		}
	}
}

func TestRunThatMakesRoomForAnotherIsMissingUnlessItHasStopped(t *testing.T) {
	t.Parallel()
	stopped := silentRun(2, time.Minute)
	stopped.Stopped = true
	r := registryWith(silentRun(1, time.Minute), stopped)
	for n := range maxRuns {
		r.merge(silentRun(3+n, 0))
	}
	if got := MissingGateways(r.ownStatus()); !slices.Equal(got, []string{"g1"}) {
		t.Errorf("got %q, want g1", got)
	}
}

func BenchmarkReportWithMissingGateways(b *testing.B) {
	for _, missing := range []int{0, 10, maxMissing} {
		b.Run(fmt.Sprint(missing), func(b *testing.B) {
			r := registryWith()
			for n := range 100 {
				r.merge(silentRun(1000+n, 0))
			}
			for n := range missing {
				r.mergeMissing(silentRun(1+n, time.Hour))
			}
			for b.Loop() {
				r.ownStatus()
			}
			b.ReportMetric(float64(proto.Size(r.ownStatus())), "B/report")
		})
	}
}
