package sim

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/cluster/capacity"
	"github.com/ringmod/ringmod/internal/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// dailyWorld has two regions with three nodes and a gateway each, and knows what their clients have downloaded.
type dailyWorld struct {
	*statusWorld

	served, used uint64
	calls        atomic.Int64 // of SyncDaily
}

func runDailyWorld(t *testing.T, seed uint64, test func(*dailyWorld)) {
	t.Helper()
	runStatusWorld(t, seed, func(base *statusWorld) {
		w := &dailyWorld{statusWorld: base}
		w.configure = func(p *process, o *config.Options, m *daemon.Machine) {
			w.configureMember(p, o, m)
			o.Sumdbs, o.Readahead = nil, false
			o.Fetch = ring.FetchShared // so that there is traffic between the regions
			m.ServerOptions = append(m.ServerOptions, grpc.ChainUnaryInterceptor(w.countCall))
		}
		time.Sleep(24*time.Hour - beforeMidnight)
		w.startCluster(3, 3)
		for _, ext := range dailyFiles {
			w.used += uint64(len(immutableContent(file(0, 0, ext), 0))) + store.Overhead
		}
		w.download(w.members(ring.Gateway)...)
		w.awaitSecondDay()
		w.download(w.members(ring.Gateway)...)
		test(w)
	})
}

// beforeMidnight is when a cluster starts whose files must be used on two days.
const beforeMidnight = time.Minute

func (w *World) awaitSecondDay() { time.Sleep(24*time.Hour + 10*time.Second - w.elapsed()) }

var dailyFiles = []string{".info", ".mod", ".zip"}

func (w *dailyWorld) countCall(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if info.FullMethod == ringmodv1.DailyService_SyncDaily_FullMethodName {
		w.calls.Add(1)
	}
	return handle(ctx, req)
}

func (w *dailyWorld) download(gateways ...*machine) {
	w.t.Helper()
	for _, g := range gateways {
		for _, ext := range dailyFiles {
			if r := w.clients.get(g, file(0, 0, ext), requestOptions{}); r.status != http.StatusOK {
				w.t.Fatalf("%s returned %d", g.id, r.status)
			}
			w.served += uint64(len(immutableContent(file(0, 0, ext), 0)))
		}
	}
}

// wantTotals checks the status of every responsive node, after the time that a gateway needs to send its counts.
func (w *dailyWorld) wantTotals(missing string) {
	w.t.Helper()
	time.Sleep(5 * time.Second)
	for _, m := range w.members(ring.Node) {
		if m.running == nil || m.frozen {
			continue
		}
		r, err := w.admin(m).Status(w.t.Context(), &ringmodv1.StatusRequest{})
		w.must(err)
		day := capacity.TotalTraffic(r.GetTraffic())
		crossedOnce := w.used - uint64(len(dailyFiles))*store.Overhead
		if day.GetServedBytes() != w.served || day.GetOtherRegionBytes() < crossedOnce || strings.Join(day.GetMissing(), " ") != missing {
			w.t.Fatalf("%s reports %v, want %d bytes served and %d from other regions, without %q", m.id, day, w.served, crossedOnce, missing)
		}
		for _, member := range r.GetMembers() {
			if report := member.GetReport(); report != nil && report.GetWorkingSet().GetBytes() != w.used {
				w.t.Fatalf("%s reports the working set %v for %s, want %d bytes", m.id, report.GetWorkingSet(), member.GetMember().GetId(), w.used)
			}
		}
	}
}

func TestSeedsKeepDailyRecordsThroughRestartsAndLosses(t *testing.T) {
	t.Parallel()
	eachSeed(t, 1, func(t *testing.T, seed uint64) {
		t.Helper()
		runDailyWorld(t, seed, func(w *dailyWorld) {
			nodes, gateways := w.members(ring.Node), w.members(ring.Gateway)
			w.wantTotals("")

			w.download(gateways...) // from memory
			w.stopAndWait(gateways...)
			w.stopAndWait(nodes...)
			w.repair()
			w.wantTotals("")

			for _, frozen := range []*machine{w.anyOf(nodes), w.anyOf(gateways)} {
				w.download(gateways...)
				time.Sleep(3 * time.Second)
				w.freeze(frozen)
				time.Sleep(time.Minute)
				w.wantTotals(frozen.id)
				w.repair()
				w.wantTotals("")
			}

			w.download(gateways...)
			time.Sleep(2 * time.Minute)
			lost := w.anyOf(nodes)
			w.kill(lost)
			time.Sleep(detectionTime)
			w.wipe(lost)
			w.repair()
			w.wantTotals(lost.id)
		})
	})
}

func TestBackupRestoresDailyRecordsWithoutCountingThemTwice(t *testing.T) {
	t.Parallel()
	runDailyWorld(t, 1, func(w *dailyWorld) {
		time.Sleep(5 * time.Second)
		n1 := w.machines["n1"]
		parts := w.backup(n1)
		w.stopAndWait(w.everyone()...)
		for _, m := range w.everyone() {
			w.wipe(m)
		}
		w.repair()
		w.restoreTwice(n1, parts)
		w.wantTotals("g1 g2 n1 n2 n3 n4 n5 n6") // they kept running after the backup
	})
}

func TestIdleNodesSendDailyRecordsAtMostOnceToEachPeer(t *testing.T) {
	t.Parallel()
	runDailyWorld(t, 1, func(w *dailyWorld) {
		time.Sleep(time.Minute)
		w.wantTotals("")
		w.calls.Store(0)
		if time.Sleep(15 * time.Minute); w.calls.Load() > 6*5 {
			w.t.Errorf("%d calls", w.calls.Load())
		}
	})
}

func TestUseCountsForTheGatewaysRegionAndTheHomeRegion(t *testing.T) {
	t.Parallel()
	runStatusWorld(t, 1, func(w *statusWorld) {
		w.options = func(_ *machine, o *config.Options) { o.Sumdbs, o.Readahead, o.Fetch = nil, false, ring.FetchShared }
		time.Sleep(24*time.Hour - beforeMidnight)
		w.startCluster(1, 1, 1)
		mod, n1 := file(0, 0, ".mod"), w.machines["n1"]
		regions := n1.running.Membership.View().Current().RegionOrder(ring.OfTarget(mod))
		home, client := regions[0], regions[1]
		gateway := w.machines["g"+strings.TrimPrefix(client, "r")]
		w.clients.get(gateway, mod, requestOptions{})
		w.awaitSecondDay()
		for _, m := range []*machine{gateway, w.machines["n"+strings.TrimPrefix(client, "r")]} { // so that the home region supplies it again
			w.stopAndWait(m)
			w.wipe(m)
		}
		w.repair()
		w.clients.get(gateway, mod, requestOptions{})
		time.Sleep(5 * time.Second)
		r, err := w.checkedStatus(n1)
		w.must(err)
		size := uint64(len(immutableContent(mod, 0))) + store.Overhead
		want := map[string]uint64{home: size, client: size}
		for _, m := range r.GetMembers() {
			if region, got := m.GetMember().GetRegion(), m.GetReport().GetWorkingSet().GetBytes(); got != want[region] {
				w.t.Errorf("%s used %d bytes, want %d", region, got, want[region])
			}
		}
	})
}
