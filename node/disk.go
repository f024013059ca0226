package node

import (
	"math"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/telemetry/counts"
	"github.com/ringmod/ringmod/node/store"
)

// ClassOf returns what objects are worth when the disk is full: those of modules that
// match the private patterns more than others.
func ClassOf(private string) func(name string) store.Class {
	return func(name string) store.Class {
		escaped, _, ok := strings.Cut(name, "/@v/")
		path, err := module.UnescapePath(escaped)
		if ok && err == nil && module.MatchPrefixPatterns(private, path) {
			return store.Private
		}
		return store.Public
	}
}

// RegisterDisk registers metrics of a disk.
func RegisterDisk(reg prometheus.Registerer, usage func() store.Usage) {
	reg.MustRegister(counts.Live(func(tell counts.Tell) { tellDisk(usage(), tell) }))
}

func tellDisk(u store.Usage, tell counts.Tell) {
	tell("ringmod_disk_objects", "Objects on the disk.", float64(u.Objects))
	tell("ringmod_disk_bytes", "Bytes that count against the limit: objects, index, and what is reserved.", float64(u.Taken))
	tell("ringmod_disk_reserved_bytes", "Bytes reserved for objects that are being written.", float64(u.Reserved))
	tell("ringmod_disk_limit_bytes", "Bytes that may be taken, which is less when others fill the file system; 0 is any.", float64(u.Limit))
	tell("ringmod_disk_hot_bytes", "Of the bytes that count, copies of what other nodes own and many ask for.", float64(u.Hot))
	tell("ringmod_disk_read_only", "1 while the disk is full or failing, so that nothing new is stored.", one(u.ReadOnly))
	tell("ringmod_disk_dead", "1 while the disk cannot be read, so that nothing on it is served.", one(u.Dead))
	unused := math.Inf(1)
	if u.EvictedLately() {
		unused = u.Unused.Seconds()
	}
	tell("ringmod_disk_evicted_unused_seconds",
		"How long the version had not been used that was evicted last for want of room, +Inf when none was for an hour: less than a day means that the cache is too small.", unused)
	tell("ringmod_disk_evicted_unarchived_objects_total", "Objects evicted before they were archived.", float64(u.EvictedUnarchived))
	for class, e := range u.Evicted {
		name := store.Class(class).String()
		tell("ringmod_disk_evicted_objects_total", "Objects evicted for want of room, by class (orphaned, public, private, lasting).", float64(e.Objects), "class", name)
		tell("ringmod_disk_evicted_bytes_total", "Bytes of the objects evicted for want of room, by class.", float64(e.Bytes), "class", name)
	}
}

// one is 1 for what is so.
func one(so bool) float64 {
	if so {
		return 1
	}
	return 0
}
