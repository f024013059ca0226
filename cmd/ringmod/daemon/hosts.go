package daemon

import (
	"errors"
	"regexp"
	"strconv"
	"strings"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/ring"
)

// The highest limits that an operator may set for a host.
const (
	maxHostRate     = 1e6
	maxHostRequests = 10_000
)

func (o *Options) checkHostLimits() error {
	o.hostLimits = make(map[string]hostlimit.Limits)
	for _, entry := range o.HostLimits {
		if err := addHostLimit(o.hostLimits, entry); err != nil {
			shown := entry[strings.LastIndex(entry, "@")+1:] // a pasted URL may contain a password
			return settings.Usagef("--host-limits: %q: %w", shown, err)
		}
	}
	return nil
}

var hostName = regexp.MustCompile(`^([a-z0-9_]([a-z0-9_.-]*[a-z0-9])?|\[[0-9a-f:.]+\])(:\d{1,5})?$`)

// addHostLimit parses HOST=REQUESTS or HOST=RATE/s.
func addHostLimit(all map[string]hostlimit.Limits, entry string) error {
	host, value, ok := strings.Cut(strings.ToLower(entry), "=")
	if !ok || !hostName.MatchString(host) {
		return errors.New("use HOST=REQUESTS or HOST=RATE/s with a plain host name, such as git.example.com=32 or git.example.com=50/s")
	}
	if strings.HasSuffix(host, "]") {
		host = strings.Trim(host, "[]")
	}
	limits := all[host]
	var err error
	switch rate, isRate := strings.CutSuffix(value, "/s"); {
	case isRate && limits.Rate > 0, !isRate && limits.AtOnce > 0:
		return errors.New("this limit of the host is set twice: remove one")
	case isRate:
		if limits.Rate, err = strconv.ParseFloat(rate, 64); err != nil || !(limits.Rate > 0) || limits.Rate > maxHostRate {
			return errors.New("the rate must be above 0 and at most 1000000, such as 50/s")
		}
	default:
		if limits.AtOnce, err = strconv.Atoi(value); err != nil || limits.AtOnce < 1 || limits.AtOnce > maxHostRequests {
			return errors.New("use a number of concurrent requests from 1 to 10000, or a rate such as 50/s")
		}
	}
	all[host] = limits
	return nil
}

// highestHostRequests returns the highest limit on concurrent requests that any host can have.
func (o *Options) highestHostRequests() int {
	highest := max(o.HostRequests, hostlimit.DefaultAtOnce)
	for _, limits := range o.hostLimits {
		highest = max(highest, limits.AtOnce)
	}
	return highest
}

// limitHosts sets up this process's share of the cluster-wide limits for upstream hosts.
func (b *base) limitHosts() {
	cfg := hostlimit.Config{
		Rate: b.explicitHostRate(), AtOnce: b.HostRequests, Hosts: b.hostLimits, ProcessLimit: b.fills(), Logger: b.log,
		Share: func() float64 { return hostlimit.ShareOfGateway(b.members.View()) },
	}
	if b.Node {
		cfg.Share = func() float64 { return hostlimit.Share(b.members.View(), b.ID) }
		cfg.Divide = func(total int) int { return hostlimit.Divide(b.members.View(), b.ID, total) }
		cfg.DefaultScale = b.proxyLimitScale
	}
	b.hosts = hostlimit.New(cfg)
	b.hosts.Register(b.Metrics)
}

// explicitHostRate returns --host-rate, or 0 if the operator has not set it.
func (o *Options) explicitHostRate() float64 {
	if o.IsHostRateSet || o.HostRate != hostlimit.DefaultRate {
		return o.HostRate
	}
	return 0
}

// proxyLimitScale returns the factor for the default limits of a proxy, which a region with --fetch nearest has for itself.
func (b *base) proxyLimitScale() float64 {
	if b.Fetch != ring.FetchNearest {
		return 1
	}
	return regionScale(b.members.View(), b.ID)
}

// regionScale returns the factor that raises the share of a node's region to the whole limit.
func regionScale(view *ring.View, id string) float64 {
	i, ok := view.Find(id)
	if !ok {
		return 1
	}
	self, regionWeight := view.Member(i), 0
	for _, m := range view.Members() {
		if m.Region == self.Region {
			regionWeight += m.Weight
		}
	}
	return float64(self.Weight) / float64(regionWeight) / hostlimit.Share(view, id)
}
