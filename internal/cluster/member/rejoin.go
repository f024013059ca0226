package member

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	rejoinInterval      = 15 * time.Second // average time between rounds of join attempts, with 50% jitter
	initialJoinMinDelay = time.Second      // first retry delay, before jitter, while no member has been reached yet
	initialJoinMaxDelay = 5 * time.Second  // longest retry delay before any member is reached; short, because others may start at any moment
	strandedInterval    = time.Second      // replaces rejoinInterval on a gateway that has lost all nodes
	rejoinMaxBackoff    = 2 * time.Minute
	seedWarnFailures    = 3 // consecutive failures before a seed causes a warning
)

// rejoiner periodically tries to join the seeds and known members that do not appear to be alive.
type rejoiner struct {
	table             *table
	seeds             *seeds
	advertise, listen netip.AddrPort
	joins             atomic.Uint64
	failures          atomic.Uint64
	report            atomic.Pointer[seedReport] // never nil
	isGateway         bool
	restarted         chan netip.AddrPort // see Membership.NoticeRestart

	// The remaining fields are used only by the run method.
	seedAddrs  []netip.AddrPort // the latest resolved addresses of the seeds
	savedAddrs []netip.AddrPort // member addresses saved by the previous run; cleared once a member has been reached
	attempts   map[netip.AddrPort]attempt
}

type attempt struct {
	last          time.Time
	failures      int // number of failures since the last success
	outcome       outcome
	cause         string // reason for the failure; empty after a success
	warnedRemoved bool   // the warning that this seed was removed from the cluster has been logged
}

func newRejoiner(m *Membership) (*rejoiner, error) {
	seeds, err := newSeeds(m.cfg.Seeds, m.cfg.Resolver, m.log)
	r := &rejoiner{
		table: m.table, seeds: seeds, advertise: m.advertise, listen: m.cfg.Transport.Addr(), attempts: make(map[netip.AddrPort]attempt),
		isGateway: m.cfg.Entry.Role == ring.Gateway, restarted: make(chan netip.AddrPort, 1),
	}
	r.report.Store(&seedReport{})
	return r, err
}

func (r *rejoiner) run(ctx context.Context, join func(addr string) error) {
	for rounds := 0; ctx.Err() == nil; rounds++ {
		r.round(ctx, join)
		delay := work.Jitter(rejoinInterval, 0.5)
		if !r.table.hasMerged() {
			delay = work.Backoff{Min: initialJoinMinDelay, Max: initialJoinMaxDelay}.Delay(rounds)
		}
		r.wait(ctx, delay, join)
	}
}

// wait returns when the next round is due. A node without seeds that returns with an empty disk
// knows nobody, so its gateways have to find it.
func (r *rejoiner) wait(ctx context.Context, delay time.Duration, join func(addr string) error) {
	var check <-chan time.Time
	if r.isGateway && r.table.hasMerged() {
		check = time.Tick(strandedInterval)
	}
	for due := time.After(delay); ; {
		select {
		case <-ctx.Done():
			return
		case <-due:
			return
		case <-check:
			if !slices.ContainsFunc(r.table.Members(), func(s Status) bool { return s.Up && s.Entry.Role == ring.Node }) {
				return
			}
		case addr := <-r.restarted:
			r.joins.Add(1)
			if join(addr.String()) != nil { // the rounds take over when its previous run is declared down
				r.failures.Add(1)
			}
		}
	}
}

// NoticeRestart takes a table from a WatchView stream. If its sender has restarted and forgotten this
// member, NoticeRestart joins it, without waiting for gossip to declare the previous run down. It does not block.
//
// A node without --join that returns with an empty disk knows no gateway, so the gateway has to join it.
func (m *Membership) NoticeRestart(v *ringmodv1.View) {
	isDelta := v.GetSpec() == nil
	if isDelta || slices.ContainsFunc(v.GetMembers(), func(p *ringmodv1.Member) bool { return p.GetId() == m.id }) {
		return
	}
	for _, in := range m.others() {
		isOtherRun := func(p *ringmodv1.Member) bool { return p.GetId() == in.id && p.GetBootId() != bootNumber(in.boot) }
		if slices.ContainsFunc(v.GetMembers(), isOtherRun) {
			work.TrySend(m.rejoin.restarted, in.gossip)
		}
	}
}

// round tries each address from r.wanted whose backoff has expired. It always includes the least
// recently tried one, so that recovery from a network partition does not wait for rejoinMaxBackoff.
func (r *rejoiner) round(ctx context.Context, join func(addr string) error) {
	wanted := r.wanted(ctx)
	maps.DeleteFunc(r.attempts, func(a netip.AddrPort, _ attempt) bool { return !slices.Contains(wanted, a) })
	r.publish(wanted)
	minBackoff := rejoinInterval
	if !r.table.hasMerged() {
		minBackoff = initialJoinMinDelay
	}
	slices.SortStableFunc(wanted, func(a, b netip.AddrPort) int { return r.attempts[a].last.Compare(r.attempts[b].last) })
	for i, addr := range wanted {
		a := r.attempts[addr]
		backoff := work.Backoff{Min: minBackoff, Max: rejoinMaxBackoff}.Delay(a.failures - 1)
		if ctx.Err() != nil || i > 0 && a.failures > 0 && time.Since(a.last) < backoff || slices.Contains(r.table.liveAddrs(), addr) {
			continue
		}
		r.joins.Add(1)
		a.last = time.Now()
		err := join(addr.String())
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			a = attempt{last: a.last, outcome: reached}
		} else {
			r.fail(ctx, addr, &a, err)
		}
		r.attempts[addr] = a
		r.publish(wanted)
	}
}

// fail records a failure. Only seeds cause a warning; members that are down are logged elsewhere.
func (r *rejoiner) fail(ctx context.Context, addr netip.AddrPort, a *attempt, err error) {
	r.failures.Add(1)
	a.failures++
	result, cause := joinFailure(err, addr.String())
	if a.outcome != rejected || result == rejected { // keep reporting a rejection even if the seed is later down or unreachable
		a.outcome, a.cause = result, cause
	}
	level := slog.LevelDebug
	if slices.Contains(r.seedAddrs, addr) && !a.warnedRemoved {
		id := removedAt(r.table.Members(), addr)
		switch {
		case id != "":
			a.warnedRemoved = true
			r.table.log.WarnContext(ctx, "seed has been removed from the cluster: delete it from --join and --view-from on all members",
				"member", id, "gossip", addr.String())
		case a.failures == seedWarnFailures:
			level = slog.LevelWarn
			if result != rejected && len(r.table.others()) > 0 {
				cause += "; if it is gone permanently, delete it from --join"
			}
		}
	}
	r.table.log.Log(ctx, level, "failed to join, retrying", "gossip", addr.String(), "err", cause)
}

// removedAt returns the ID of the drained or forgotten member that gossiped at addr, or "" if there
// is none or a current member may have that address.
func removedAt(members []Status, addr netip.AddrPort) (id string) {
	for _, s := range members {
		if !s.mayGossipAt(addr) {
			continue
		}
		if !s.Entry.State.IsTombstone() {
			return ""
		}
		id = s.Entry.ID
	}
	return id
}

// wanted returns the addresses to join: seeds and known members, except live ones and this process.
func (r *rejoiner) wanted(ctx context.Context) []netip.AddrPort {
	r.seedAddrs = r.seeds.resolve(ctx)
	if r.table.hasMerged() {
		r.savedAddrs = nil
	}
	all := slices.Concat(r.seedAddrs, r.table.downAddrs(), r.savedAddrs)
	present := r.table.liveAddrs()
	slices.SortFunc(all, netip.AddrPort.Compare)
	return slices.DeleteFunc(slices.Compact(all), func(a netip.AddrPort) bool { return r.isOwn(a) || slices.Contains(present, a) })
}

// isOwn reports whether addr leads to this process. Loopback addresses matter for a process that
// listens on all addresses, because many systems resolve their own host name to 127.0.1.1.
func (r *rejoiner) isOwn(addr netip.AddrPort) bool {
	return addr == r.advertise || addr == r.listen || r.listen.Addr().IsUnspecified() && addr.Addr().IsLoopback() && addr.Port() == r.listen.Port()
}

func (r *rejoiner) addSaved(saved []string) {
	for _, s := range saved[:min(len(saved), maxSaved)] {
		if a, err := netip.ParseAddrPort(s); err == nil {
			r.savedAddrs = append(r.savedAddrs, netip.AddrPortFrom(a.Addr().Unmap(), a.Port()))
		}
	}
}
