package node

import (
	"math"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
)

// ClassOf returns a function that assigns objects to eviction classes. Modules that match private,
// a list of GOPRIVATE patterns, are evicted after public ones.
func ClassOf(private string) func(name string) store.Class {
	return func(name string) store.Class {
		escaped, _, ok := strings.Cut(name, "/@v/")
		path, err := module.UnescapePath(escaped)
		if ok && err == nil && privacy.Patterns(private).Match(path) {
			return store.Private
		}
		return store.Public
	}
}

// RegisterDisk registers disk metrics. Each scrape calls usage() to get their values.
func RegisterDisk(reg prometheus.Registerer, usage func() store.Usage) {
	reg.MustRegister(promutil.Live(func(report promutil.Emit) { reportDisk(usage(), report) }))
}

func reportDisk(u store.Usage, report promutil.Emit) {
	report("ringmod_disk_objects", "Number of objects stored on disk.", float64(u.Objects))
	report("ringmod_disk_bytes", "Bytes counted against the disk limit, including objects, the index and reservations.", float64(u.Taken))
	report("ringmod_disk_reserved_bytes", "Bytes reserved for writes in progress.", float64(u.Reserved))
	report("ringmod_disk_limit_bytes", "Effective disk limit in bytes, which shrinks as other files fill the file system (0 means unlimited).", float64(u.Limit))
	report("ringmod_disk_hot_bytes", "Bytes used by hot copies of popular objects that other nodes own, included in ringmod_disk_bytes.", float64(u.Hot))
	report("ringmod_disk_read_only", "Whether the disk is full or failing and accepts no new objects (1 or 0).", promutil.Bool(u.ReadOnly))
	report("ringmod_disk_dead", "Whether the disk is unreadable and serves no objects (1 or 0).", promutil.Bool(u.Dead))
	unused := math.Inf(1)
	if u.EvictedLately() {
		unused = u.Unused.Seconds()
	}
	report("ringmod_disk_evicted_unused_seconds",
		"Idle time in seconds of the version most recently evicted to free space, or +Inf if none was evicted in the last hour. Less than a day indicates that the cache is too small.", unused)
	report("ringmod_disk_evicted_unarchived_objects_total", "Objects evicted before they were archived.", float64(u.EvictedUnarchived))
	for class, e := range u.Evicted {
		name := store.Class(class).String()
		report("ringmod_disk_evicted_objects_total", "Objects evicted to free space, by class (orphaned, public, private, lasting).", float64(e.Objects), "class", name)
		report("ringmod_disk_evicted_bytes_total", "Bytes evicted to free space, by class.", float64(e.Bytes), "class", name)
	}
}
