package seeds

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	"github.com/ringmod/ringmod/ring"
)

const (
	seedCheckInterval   = 10 * time.Second // how often to look for changed member addresses
	seedRecheckInterval = 10 * time.Minute // how often to check the seeds anyway, because DNS records can change
	seedTimeout         = 3 * time.Second
)

// Checker watches the seeds of a gateway without a node.
type Checker struct {
	Self    string
	Seeds   []string
	Flag    string // the one that sets Seeds
	Gossips bool   // Seeds are gossip addresses, not gRPC addresses
	Members func() []member.Status
	Usable  func(id string) bool
	Dial    func(ctx context.Context, addr string) (net.Conn, error) // optional
	Logger  *slog.Logger
}

// Run periodically checks the seeds, and warns if none leads to a member any more.
func (c Checker) Run(ctx context.Context) error {
	var checked []string
	var checkedAt time.Time
	warned := false
	passes := task.Periodic(ctx, "seed-check")
	for len(c.Seeds) > 0 && work.Sleep(ctx, seedCheckInterval) == nil {
		addrs, example := c.memberAddresses()
		passes.Succeeded()
		checkedRecently := slices.Equal(addrs, checked) && time.Since(checkedAt) < seedRecheckInterval
		if example == "" || checkedRecently {
			continue
		}
		checked, checkedAt = addrs, time.Now()
		obsolete := !slices.ContainsFunc(c.Seeds, func(seed string) bool { return c.mayLeadTo(ctx, seed, addrs) })
		if obsolete && !warned && ctx.Err() == nil {
			c.Logger.WarnContext(ctx,
				"none of the seeds is a cluster member, so a new gateway cannot find the cluster: set "+c.Flag+" to current nodes", //nolint:sloglint // only two values
				"seed", strings.Join(c.Seeds, ","), "addr", example)
		}
		warned = obsolete
	}
	return nil
}

// memberAddresses returns the addresses of all other members, and that of one usable node or "".
func (c Checker) memberAddresses() (all []string, up string) {
	for _, m := range c.Members() {
		addr := m.Entry.Addr
		if c.Gossips {
			addr = m.Gossip.String()
		}
		if m.Entry.State.IsTombstone() || m.Entry.ID == c.Self {
			continue
		}
		all = append(all, addr)
		if m.Entry.Role == ring.Node && c.Usable(m.Entry.ID) {
			up = addr
		}
	}
	return all, up
}

// mayLeadTo returns true unless seed matches none of addrs and is nonexistent or unreachable.
func (c Checker) mayLeadTo(ctx context.Context, seed string, addrs []string) bool {
	ctx, cancel := context.WithTimeout(ctx, seedTimeout)
	defer cancel()
	if slices.Contains(addrs, seed) {
		return true
	}
	host, port, _ := net.SplitHostPort(seed) // validated with the other options
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		dns, ok := errors.AsType[*net.DNSError](err)
		return !ok || !dns.IsNotFound
	}
	if slices.ContainsFunc(ips, func(ip netip.Addr) bool { return slices.Contains(addrs, net.JoinHostPort(ip.Unmap().String(), port)) }) {
		return true
	}
	// The seed may be a load balancer, or another address of a member.
	dial := c.Dial
	if dial == nil {
		dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
	}
	conn, err := dial(ctx, seed)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}
