package daily

import (
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/store"
)

// Meter counts the traffic of a process and samples the files that it serves. The zero value is ready
// for use. Its methods are cheap, do no I/O, and may be called concurrently.
type Meter struct {
	upstream, otherRegion, served, hit atomic.Uint64

	uses sampler
}

// AddUpstream counts bytes that were received from upstream.
// These are bodies before decompression and git's packs, also of prefetches and failed transfers. Headers,
// go-import pages, other version control systems, the archive and imports do not count.
func (m *Meter) AddUpstream(bytes int64) { m.upstream.Add(uint64(bytes)) }

// AddOtherRegion counts bytes that were received from a node of another region.
func (m *Meter) AddOtherRegion(bytes int64) { m.otherRegion.Add(uint64(bytes)) }

// AddServed counts bytes that were sent to a client. hit means that nothing was fetched for them.
// Hits overstate the savings: a file that one gateway has prefetched is a hit at another.
func (m *Meter) AddServed(bytes int64, hit bool) {
	m.served.Add(uint64(bytes))
	if hit {
		m.hit.Add(uint64(bytes))
	}
}

// Use adds a file to the working set of the process's region.
func (m *Meter) Use(name string, size int64) { m.uses.add(newFile(name, size)) }

func newFile(name string, size int64) file {
	return file{xxhash.Sum64String(name), uint64(size) + store.Overhead}
}

func (m *Meter) totals() counts {
	return counts{upstream: m.upstream.Load(), otherRegion: m.otherRegion.Load(), served: m.served.Load(), hit: m.hit.Load()}
}

// Register exports the counters.
func (m *Meter) Register(reg prometheus.Registerer) {
	export := func(counter *atomic.Uint64, opts prometheus.CounterOpts) {
		reg.MustRegister(prometheus.NewCounterFunc(opts, func() float64 { return float64(counter.Load()) }))
	}
	export(&m.upstream, prometheus.CounterOpts{
		Name: "ringmod_upstream_bytes_total", Help: "Bytes received from module proxies, checksum databases and git hosts.",
	})
	export(&m.otherRegion, prometheus.CounterOpts{
		Name: "ringmod_other_region_bytes_total", Help: "Bytes of objects received from nodes of other regions.",
	})
	export(&m.served, prometheus.CounterOpts{
		Name: "ringmod_served_bytes_total", Help: "Bytes of modules and checksums sent to clients.",
	})
	export(&m.hit, prometheus.CounterOpts{
		Name: "ringmod_served_hit_bytes_total", Help: "The part of ringmod_served_bytes_total for which nothing was fetched or prefetched.",
	})
}
