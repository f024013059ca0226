package usage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// world is a running cluster with one gateway. A new world has nodes with empty disks.
type world struct {
	t       *testing.T
	gateway *Recorder

	mu      sync.Mutex
	view    *ring.View
	epoch   uint64
	members map[string]ring.Member
	disks   map[string]*tabletest.DB
	running map[string]*runningNode
}

type runningNode struct {
	grpc.ClientConnInterface
	*Replicator

	stop context.CancelFunc
}

func (n *runningNode) Invoke(ctx context.Context, _ string, req, reply any, _ ...grpc.CallOption) error {
	resp, err := n.RecordUsage(ctx, req.(*ringmodv1.RecordUsageRequest))
	proto.Merge(reply.(proto.Message), resp)
	return err
}

func newWorld(t *testing.T, ids ...string) *world {
	t.Helper()
	w := &world{t: t, members: map[string]ring.Member{}, disks: map[string]*tabletest.DB{}, running: map[string]*runningNode{}}
	w.gateway = NewRecorder(RecorderConfig{Self: "g1", Region: "eu", Cluster: w, Conns: w, Peers: peersync.Cluster{View: w.View, Nodes: w}})
	for _, id := range ids {
		w.start(id)
	}
	go func() { _ = w.gateway.Run(t.Context()) }()
	go func() { _ = w.gateway.Sync(t.Context()) }()
	return w
}

func (w *world) View() *ring.View {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.view
}

func (w *world) node(id string) *runningNode {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.running[id]
}

func (w *world) Up(id string) bool     { return w.node(id) != nil }
func (w *world) Usable(id string) bool { return w.Up(id) }

func (w *world) Conn(id string) (grpc.ClientConnInterface, error) {
	if n := w.node(id); n != nil {
		return n, nil
	}
	return nil, errors.New("down")
}

func (w *world) setState(id string, state ring.State) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.epoch++
	m := ringtest.Node(id, "eu")
	m.State, m.Epoch, m.Boot = state, w.epoch, fmt.Sprint(w.epoch)
	w.members[id] = m
	w.view = ringtest.View(w.t, slices.Collect(maps.Values(w.members))...)
}

// start starts nodes, and gives the cluster time to settle.
func (w *world) start(ids ...string) {
	for _, id := range ids {
		if w.disks[id] == nil {
			_, w.disks[id] = newStore()
		}
		ctx, stop := context.WithCancel(w.t.Context())
		n := &runningNode{stop: stop, Replicator: NewReplicator(ReplicatorConfig{Self: id, Store: NewStore(w.disks[id]), Cluster: w, Conns: w, Empty: true})}
		w.mu.Lock()
		w.running[id] = n
		w.mu.Unlock()
		w.setState(id, ring.Active)
		go func() { _ = n.Run(ctx) }()
	}
	w.settle()
}

func (w *world) settle() { time.Sleep(5*sendInterval + time.Millisecond) }

func (w *world) stop(ids ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range ids {
		w.running[id].stop()
		delete(w.running, id)
	}
}

func (w *world) replaceDisks(ids ...string) {
	w.stop(ids...)
	for _, id := range ids {
		delete(w.disks, id)
	}
	w.start(ids...)
}

// corrupt makes running nodes lose the row of the download.
func (w *world) corrupt(ids ...string) {
	for _, id := range ids {
		w.disks[id].Corrupt(Table, someVersion().Path+separator+someVersion().Version)
	}
	w.settle()
	w.settle()
}

func (w *world) forget(ids ...string) {
	w.stop(ids...)
	for _, id := range ids {
		w.setState(id, ring.Forgotten)
	}
	w.settle()
}

func (w *world) drain(ids ...string) {
	for _, id := range ids {
		w.setState(id, ring.Leaving)
	}
	w.settle()
	w.forget(ids...)
}

func (w *world) download() {
	w.gateway.Record(someVersion(), "ci", time.Now())
	w.settle()
}

// query reports whether any node has the download, and whether the ledgers reveal a loss.
func (w *world) query() (found, partial bool) {
	var ledgers []*ringmodv1.DownloadLedger
	for _, m := range w.View().Members() {
		ledgers = append(ledgers, w.node(m.ID).Ledger())
		found = found || len(ages(w.t, w.node(m.ID).cfg.Store, someVersion().Path)) > 0
	}
	return found, len(Losses(ledgers, 0)) > 0
}

func TestEventsWithASurvivingReplicaLeaveNoGap(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(*world){
		"restart":           func(w *world) { w.stop("n1", "n2", "n3"); w.start("n1", "n2", "n3") },
		"each disk in turn": func(w *world) { w.replaceDisks("n1"); w.replaceDisks("n2"); w.replaceDisks("n3") },
		"each row in turn":  func(w *world) { w.corrupt("n1"); w.corrupt("n2"); w.corrupt("n3") },
		"forget in turn":    func(w *world) { w.forget("n1"); w.forget("n2") },
		"move to new nodes": func(w *world) { w.start("n4", "n5"); w.drain("n1", "n2", "n3") },
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, "n1", "n2", "n3")
			w.download()
			event(w)
			if found, partial := w.query(); !found || partial {
				t.Errorf("%s: found %t, partial %t", name, found, partial)
			}
		})
	}
}

func TestLossOfAllReplicasIsAGapUntilAnOperatorAcceptsIt(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(*world){
		"two disks":           func(w *world) { w.replaceDisks("n2", "n3") },
		"two nodes forgotten": func(w *world) { w.forget("n2", "n3") },
		"two rows":            func(w *world) { w.corrupt("n2", "n3") },
		"all disks":           func(w *world) { w.replaceDisks("n1", "n2", "n3") },
		"before the repair":   func(w *world) { w.stop("n3"); w.replaceDisks("n2"); delete(w.disks, "n3"); w.start("n3") },
		"queue overflow": func(w *world) {
			for i := range maxPending + 1 {
				w.gateway.Record(someVersion(), fmt.Sprint(i), time.Now())
			}
			w.settle()
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, "n1", "n2", "n3")
			w.download()
			event(w)
			w.stop("n1")
			w.start("n1", "n4")
			if _, partial := w.query(); !partial {
				t.Errorf("%s: the loss is not reported", name)
			}
			if _, err := w.node("n4").AcceptLostDownloads(t.Context(), nil); err != nil {
				t.Fatal(err)
			}
			w.settle()
			w.forget("n4")
			if _, partial := w.query(); partial {
				t.Errorf("%s: the accepted loss is still reported", name)
			}
		})
	}
}

func TestDownloadIsRecordedAgainAfterNodesLoseTheirRecords(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "n1")
		w.download()
		w.gateway.mu.Lock()
		clear(w.gateway.sent) // as if the record had exceeded the limit
		w.gateway.mu.Unlock()
		w.replaceDisks("n1")
		w.download()
		if found, _ := w.query(); !found {
			t.Error("the second download is not recorded")
		}
	})
}

func TestGatewayRestoresTheRecordsOfTheDay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "n1")
		w.download()
		w.replaceDisks("n1")
		if found, partial := w.query(); !found || !partial {
			t.Errorf("found %t, partial %t", found, partial)
		}
	})
}

func TestRecordWithOneCopySurvivesTheLossOfThatCopy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "n1", "n2")
		w.stop("n1")
		w.download()
		w.replaceDisks("n2")
		w.start("n1")
		if found, partial := w.query(); !found || partial {
			t.Errorf("found %t, partial %t", found, partial)
		}
	})
}

func TestRowsDroppedAtTheLimitAreAGapUntilTheyWouldHaveExpired(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, _ := newStore()
		s.maxRows = 1
		put(t, s, 0, downloadOf("a.com/old", "", time.Now().Add(-10*oneDay)), downloadOf("a.com/new", "", time.Now()))
		var stored ledger
		stored.open(s.db, false)
		for _, want := range []int{1, 1, 0} {
			if gaps := Losses([]*ringmodv1.DownloadLedger{stored.get()}, 0); len(gaps) != want {
				t.Errorf("%v: got %v", time.Now(), gaps)
			}
			time.Sleep(Retention/2 - oneDay)
		}
	})
}

func TestOlderArchiveRevealsALossUnlessTheNodeWasUpgraded(t *testing.T) {
	t.Parallel()
	for _, upgraded := range []bool{false, true} {
		_, db := newStore()
		if upgraded {
			since, _ := time.Now().MarshalBinary()
			_ = db.Apply(table.Put(StateTable, SinceKey, since))
		}
		var l ledger
		l.open(db, true)
		ledgers := []*ringmodv1.DownloadLedger{l.get()}
		if gaps := Losses(ledgers, time.Now().Add(-time.Hour).Unix()); (len(gaps) == 0) != upgraded {
			t.Errorf("upgraded %t: got %v", upgraded, gaps)
		}
		if gaps := Losses(ledgers, time.Now().Unix()); len(gaps) > 0 {
			t.Errorf("upgraded %t: a new zip causes %v", upgraded, gaps)
		}
	}
}

type readOnly struct{ table.DB }

func (readOnly) Apply(...table.Change) error { return errors.New("read-only") }

func TestNodeReportsRecordsThatAGatewayCannotStore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, r := newCluster(t, ring.Active)
		for _, n := range nodes {
			n.cfg.Store.db = readOnly{n.cfg.Store.db}
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go func() { _ = r.Run(ctx) }()
		r.Record(someVersion(), "ci", time.Now())
		for _, want := range []bool{true, false} {
			time.Sleep(time.Minute + sendInterval/2)
			if got := nodes["n1"].Refusing(); got != want {
				t.Errorf("got %t, want %t", got, want)
			}
			stop()
		}
	})
}
