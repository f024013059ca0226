package hostlimit

import (
	"math"

	"github.com/ringmod/ringmod/ring"
)

// Default limits per host, for the whole cluster.
const (
	// DefaultRate is the default limit on requests per second to a module proxy. Public proxies
	// tolerate this rate; 'go mod download' of 100 modules makes about 500 requests.
	DefaultRate = 500
	// DefaultAtOnce is the default limit on concurrent requests to a module proxy, including bodies
	// being read. Public proxies tolerate a few dozen. It grows in clusters of more than three nodes.
	DefaultAtOnce = 48
	// Repository hosts have lower limits, because each request runs several git operations.
	repositoryRate        = 20
	repositoryConcurrency = 16
)

// The least concurrency that a default limit gives each node, so that capacity grows with the cluster.
const (
	minProxySlots      = 16
	minRepositorySlots = 4
)

// slotsPerRepository lets a repository list its refs during a fetch.
const slotsPerRepository = 2

// The settings that can determine a limit, as operators know them.
const (
	flagRate      = "--host-rate"
	flagRequests  = "--host-requests"
	flagLimits    = "--host-limits"
	openFileLimit = "ulimit -n"
)

// Limits are the cluster-wide limits of one host. A zero field leaves the general limit in place.
type Limits struct {
	Rate   float64 // requests per second
	AtOnce int     // concurrent requests
}

// share returns this process's fraction of the cluster's limits.
func (c *Config) share() float64 { return min(max(c.Share(), 0.001), 1) }

// rate returns this process's limit on requests per second to a host, and the setting that raises it.
func (c *Config) rate(kind Kind, own Limits) (perSecond float64, setting string) {
	total := c.Rate
	if total <= 0 {
		total = DefaultRate * c.defaultScale(kind)
	}
	switch {
	case own.Rate > 0:
		return own.Rate * c.share(), flagLimits
	case kind == Repository && total >= repositoryRate:
		return repositoryRate * c.share(), flagLimits
	}
	return total * c.share(), flagRate
}

func (c *Config) defaultScale(kind Kind) float64 {
	if kind != Proxy {
		return 1
	}
	return c.DefaultScale()
}

// slots returns this process's limit on concurrent requests to a host, and the setting that raises it.
func (c *Config) slots(kind Kind, own Limits) (slots int, setting string) {
	total := int(math.Round(DefaultAtOnce * c.defaultScale(kind)))
	slots, setting = max(c.Divide(total), minProxySlots), flagRequests
	if c.AtOnce > 0 {
		slots = c.Divide(c.AtOnce)
	}
	if own.AtOnce > 0 {
		slots, setting = c.Divide(own.AtOnce), flagLimits
	} else if kind == Repository {
		if gentle := max(c.Divide(repositoryConcurrency), minRepositorySlots); gentle <= slots {
			slots, setting = gentle, flagLimits
		}
	}
	if slots > c.ProcessLimit {
		return c.ProcessLimit, openFileLimit
	}
	return max(slots, 1), setting
}

// remoteShare is the fraction of the cluster's upstream limits that is divided among the regions
// with --fetch remote. It is small because they fetch only as a last resort.
const remoteShare = 0.1

// Share returns a node's fraction of the cluster's limits, or 1 if it is not in the view. Regions
// get equal parts (but see remoteShare), which their nodes split in proportion to weight.
func Share(view *ring.View, self string) float64 {
	_, own := shares(view, self)
	return own
}

// Divide returns a node's part of a cluster-wide number of concurrent requests. Each node gets one, and the rest
// follows Share. The parts add up to total. If that is less than the number of nodes, the result is 0.
func Divide(view *ring.View, self string, total int) int {
	if _, ok := view.Find(self); !ok {
		return total
	}
	before, own := shares(view, self)
	rest := float64(total - len(view.Members()))
	if rest < 0 {
		return 0
	}
	// Rounding the running sum, instead of each part, loses no remainder.
	return 1 + int(math.Round(rest*(before+own))-math.Round(rest*before))
}

// shares returns the sum of the shares of the nodes that precede self in the view, and its own.
func shares(view *ring.View, self string) (before, own float64) {
	weights, fetches := make(map[string]int), make(map[string]bool)
	for _, m := range view.Members() {
		weights[m.Region] += m.Weight
		if m.Fetch() != ring.FetchRemote {
			fetches[m.Region] = true
		}
	}
	for _, m := range view.Members() {
		regionShare := 1 / float64(len(weights))
		if remote := len(weights) - len(fetches); remote > 0 && len(fetches) > 0 {
			regionShare = (1 - remoteShare) / float64(len(fetches))
			if !fetches[m.Region] {
				regionShare = remoteShare / float64(remote)
			}
		}
		share := regionShare * float64(m.Weight) / float64(weights[m.Region])
		if m.ID == self {
			return before, share
		}
		before += share
	}
	return 0, 1
}

// ShareOfGateway returns the fraction of the cluster's limits for a gateway that fetches from
// upstream because no node is reachable. The gateway counts as one more node; weights are ignored.
func ShareOfGateway(view *ring.View) float64 {
	return 1 / float64(len(view.Members())+1)
}
