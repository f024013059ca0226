package replicaloss

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	// The row stateKey of stateTable is a MemberReport with only the disk ID and the placements.
	stateTable, stateKey = "placements", "state"
	// perRegion limits the nodes that keep placements, because each check calls every node.
	perRegion = 10
	// Limits of the delay between checks.
	minDelay, maxDelay = 2 * time.Second, time.Minute
)

// Config configures a Tracker. All fields are required.
type Config struct {
	Self, Region string
	View         func() *ring.View
	Tables       table.DB
	Archives     bool // the node writes to an archive, so it keeps no placements
	Empty        bool // the data directory is new
	// Status returns the reports of the running nodes, to which AddTo has added.
	Status  func(context.Context) (*ringmodv1.StatusResponse, error)
	Changed func() <-chan struct{} // closed when the membership changes
	Logger  *slog.Logger
}

// Tracker keeps a node's placements current. It is safe for concurrent use.
type Tracker struct {
	ringmodv1.UnimplementedPlacementServiceServer

	cfg   Config
	state atomic.Pointer[ringmodv1.MemberReport] // replaced, never modified

	updating chan struct{} // has an element during an update, which calls other nodes
	unsaved  bool
}

// Open loads the stored state. An existing data directory without one, as after an upgrade or the loss of its index,
// gets no disk ID, and so is not taken for emptied.
func Open(cfg Config) *Tracker {
	t, state := &Tracker{cfg: cfg, updating: make(chan struct{}, 1)}, &ringmodv1.MemberReport{}
	values, err := cfg.Tables.Get(stateTable, stateKey)
	if (err != nil || values[0] == nil || proto.Unmarshal(values[0], state) != nil) && cfg.Empty {
		state = &ringmodv1.MemberReport{DiskId: max(rand.Uint64(), 1)}
		t.unsaved = true
	}
	t.state.Store(state)
	kept := state.GetPlacements()
	if cfg.Archives {
		kept = nil
	}
	_ = t.store(kept) // the next check tries again
	return t
}

// AddTo adds the disk ID and the placements to a node's report.
func (t *Tracker) AddTo(report *ringmodv1.MemberReport) { proto.Merge(report, t.state.Load()) }

func (t *Tracker) lock() (unlock func()) {
	t.updating <- struct{}{}
	return func() { <-t.updating }
}

// store replaces the placements, even if it cannot save them.
func (t *Tracker) store(all []*ringmodv1.Placement) error {
	next := &ringmodv1.MemberReport{DiskId: t.state.Load().GetDiskId(), Placements: all}
	if proto.Equal(t.state.Swap(next), next) && !t.unsaved {
		return nil
	}
	data, err := proto.Marshal(next)
	if err == nil {
		err = t.cfg.Tables.Apply(table.Put(stateTable, stateKey, data))
	}
	t.unsaved = err != nil
	return err
}

// Run checks the cluster after a node has started, joined or left, and then until replication is complete.
func (t *Tracker) Run(ctx context.Context) error {
	var (
		nodes     []ring.Member
		changedAt time.Time
		final     bool
	)
	sameRun := func(a, b ring.Member) bool {
		return a.ID == b.ID && a.Boot == b.Boot && a.State == b.State && a.Spec == b.Spec
	}
	for work.Sleep(ctx, minDelay) == nil {
		changed := t.cfg.Changed()
		if now := t.cfg.View().Members(); !slices.EqualFunc(now, nodes, sameRun) {
			nodes, changedAt, final = now, time.Now(), false
		}
		if final = final || !t.isResponsible() || t.check(ctx); final {
			work.Await(ctx, changed)
		} else {
			work.AwaitFor(ctx, changed, min(time.Since(changedAt)/10, maxDelay))
		}
	}
	return nil
}

// isResponsible reports whether the node is among the first of its region, or has been.
func (t *Tracker) isResponsible() bool {
	rank := sliceutil.Count(t.cfg.View().Members(), func(m ring.Member) bool { return m.Region == t.cfg.Region && m.ID < t.cfg.Self })
	return !t.cfg.Archives && rank < perRegion || len(t.state.Load().GetPlacements()) > 0
}

func (t *Tracker) check(ctx context.Context) (final bool) {
	defer t.lock()()
	r, err := t.cfg.Status(ctx)
	if err != nil {
		return false
	}
	all, final := advance(r, false)
	return t.store(all) == nil && final
}

// AcceptLostCopies implements ringmodv1.PlacementServiceServer. The other nodes adopt the result at their next check.
func (t *Tracker) AcceptLostCopies(ctx context.Context, _ *ringmodv1.AcceptLostCopiesRequest) (*ringmodv1.AcceptLostCopiesResponse, error) {
	defer t.lock()()
	r, err := t.cfg.Status(ctx)
	if err != nil {
		return nil, status.Errorf(codes.Unavailable, "%v; try another node", err)
	}
	resp := &ringmodv1.AcceptLostCopiesResponse{}
	found, _ := advance(r, false)
	all, _ := advance(r, true)
	for i, p := range found {
		if p.GetLostPartitions() > 0 {
			resp.Regions = append(resp.Regions, p.GetRegion())
			all[i].Generation++ // outranks a node that records the loss at the same time
		}
	}
	if err := t.store(all); err != nil {
		return nil, status.Errorf(codes.Unavailable, "failed to store the acceptance; try another node: %v", err)
	}
	identity.LogOf(t.cfg.Logger, identity.OperatorOf(ctx)).InfoContext(ctx, "loss of modules accepted")
	return resp, nil
}
