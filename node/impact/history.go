package impact

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/store/table"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	historyTable = "vuln-findings"
	historyKey   = "history"
	maxHistory   = 200_000 // 16 bytes each, so that the history fits in one message
	// A finding that has been absent for this long is new when it returns.
	historyRetention = 90 * 24 * time.Hour
	// A finding counts as new for this long.
	newFor = 24 * time.Hour
)

// span is when a finding was first and last found, in Unix seconds.
type span struct{ first, last uint32 }

// history is the set of findings that the cluster has reported. Every node stores a copy, so that
// any node can take over monitoring. Merging is commutative and idempotent.
type history struct {
	tables table.DB
	log    *slog.Logger

	mu      sync.Mutex
	entries map[uint64]span
	loaded  bool
	unsaved bool
}

// load reads the stored copy once. The caller holds h.mu.
func (h *history) load() error {
	if h.loaded {
		return nil
	}
	values, err := h.tables.Get(historyTable, historyKey)
	if err != nil {
		return err
	}
	var stored ringmodv1.FindingHistory
	if proto.Unmarshal(values[0], &stored) == nil {
		h.add(&stored)
	}
	h.loaded = true
	return nil
}

// add merges entries in memory and reports whether anything changed. The caller holds h.mu.
func (h *history) add(other *ringmodv1.FindingHistory) (changed bool) {
	if h.entries == nil {
		h.entries = make(map[uint64]span)
	}
	oldest := uint32(time.Now().Add(-historyRetention).Unix())
	maps.DeleteFunc(h.entries, func(_ uint64, s span) bool { return s.last < oldest })
	for i := range min(len(other.GetKeys()), len(other.GetFirst()), len(other.GetLast())) {
		key, s := other.GetKeys()[i], span{other.GetFirst()[i], other.GetLast()[i]}
		old, ok := h.entries[key]
		if ok {
			s = span{min(s.first, old.first), max(s.last, old.last)}
		}
		if s != old && s.last >= oldest && (ok || len(h.entries) < maxHistory) {
			h.entries[key], changed = s, true
		}
	}
	return changed
}

// merge adds entries and stores the result. If the disk is not writable, the next merge tries again.
func (h *history) merge(ctx context.Context, other *ringmodv1.FindingHistory) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.load(); err != nil {
		return err
	}
	if !h.add(other) && !h.unsaved {
		return nil
	}
	data, err := proto.Marshal(h.encode())
	if err == nil {
		err = h.tables.Apply(table.Put(historyTable, historyKey, data))
	}
	if h.unsaved = err != nil; h.unsaved {
		h.log.DebugContext(ctx, "failed to store the history of vulnerability findings", "err", err)
	}
	return nil
}

func (h *history) encode() *ringmodv1.FindingHistory {
	all := &ringmodv1.FindingHistory{Keys: slices.Collect(maps.Keys(h.entries))}
	for _, key := range all.GetKeys() {
		all.First, all.Last = append(all.First, h.entries[key].first), append(all.Last, h.entries[key].last)
	}
	return all
}

func (h *history) proto() *ringmodv1.FindingHistory {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.encode()
}

// observe records that a finding exists, under the first of its keys unless another is known. It
// reports whether the finding is new, and ok unless the history is full. The next merge stores the change.
func (h *history) observe(keys []uint64, now time.Time) (isNew, ok bool) {
	const day = 24 * 60 * 60
	h.mu.Lock()
	defer h.mu.Unlock()
	seconds := uint32(now.Unix())
	key := keys[max(0, slices.IndexFunc(keys, func(key uint64) bool { return h.entries[key] != span{} }))]
	s, known := h.entries[key]
	switch {
	case !known && len(h.entries) >= maxHistory:
		return false, false
	case !known:
		h.entries[key], h.unsaved = span{seconds, seconds}, true
	case seconds > s.last+day:
		h.entries[key], h.unsaved = span{s.first, seconds}, true
	}
	return !known, true
}

// count returns the number of findings that were first found after a time.
func (h *history) count(after time.Time) (n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.entries {
		if int64(s.first) > after.Unix() {
			n++
		}
	}
	return n
}
