package store

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/store/table"
)

// useStats summarizes the uses of a version, to rank it for eviction.
//
// A use at time t has the weight 2^(t/halfLife), so it counts half as much as a use one halfLife
// later. score is the base-2 logarithm of the total weight. Time does not change the order of two
// scores, so saved scores never need rewriting. The encoding starts with its format version:
//
//	use = 1 last(varint, seconds) score(8 bytes, little endian)
type useStats struct {
	last  time.Time
	score float64
}

const (
	useVersion = 1
	halfLife   = 24 * time.Hour
)

func scoreAt(t time.Time) float64 { return float64(t.UnixMilli()) / float64(halfLife.Milliseconds()) }

func usedAt(t time.Time) useStats { return useStats{t, scoreAt(t)} }

func (u useStats) merge(v useStats) useStats {
	if v.last.After(u.last) {
		u.last = v.last
	}
	low, high := min(u.score, v.score), max(u.score, v.score)
	if !math.IsInf(low, -1) {
		high += math.Log1p(math.Exp2(low-high)) / math.Ln2
	}
	u.score = high
	return u
}

// noUses returns the stats of a version that was never used. Merging them changes nothing.
func noUses() useStats { return useStats{score: math.Inf(-1)} }

func (u useStats) encode() []byte {
	b := binary.AppendVarint([]byte{useVersion}, u.last.Unix())
	return binary.LittleEndian.AppendUint64(b, math.Float64bits(u.score))
}

func decodeUse(b []byte) (useStats, error) {
	d := table.Decoder{Rest: b}
	d.Version(useVersion)
	seconds, score := d.Varint(), d.Bytes(8)
	if d.Bad {
		return noUses(), errCodec
	}
	u := useStats{time.Unix(seconds, 0), math.Float64frombits(binary.LittleEndian.Uint64(score))}
	if math.IsNaN(u.score) || math.IsInf(u.score, 1) {
		return noUses(), errCodec
	}
	return u, nil
}

// versionOf returns the prefix shared by the files of a module version: the name up to and
// including the dot before info, mod or zip. Any other name is returned unchanged.
func versionOf(name string) string {
	dot := strings.LastIndexByte(name, '.')
	if dot < 0 || !strings.Contains(name[:dot], "/@v/") {
		return name
	}
	switch name[dot:] {
	case ".info", ".mod", ".zip":
		return name[:dot+1]
	}
	return name
}

const (
	// maxUses limits the versions with unsaved uses. They are saved early at half of it, which costs
	// more per version than a read from memory, so reading only cached files must not get there.
	maxUses          = 2 * maxChecked
	useFlushInterval = time.Minute
)

// useTracker holds the uses not yet saved in the index, and the versions protected from eviction.
type useTracker struct {
	flush func() // requests that the uses be saved; must not block

	mu      sync.Mutex
	unsaved map[string]useStats // by version
	pinned  map[string]int      // pin count by version
}

func (u *useTracker) record(name string) {
	version := versionOf(name)
	now := usedAt(time.Now())
	u.mu.Lock()
	defer u.mu.Unlock()
	u.addLocked(version, now)
}

func (u *useTracker) addLocked(version string, stats useStats) {
	if old, ok := u.unsaved[version]; ok {
		u.unsaved[version] = old.merge(stats)
		return
	}
	if len(u.unsaved) >= maxUses {
		u.flush()
		return // drop the use, so that memory stays bounded while the disk is read-only
	}
	if u.unsaved == nil {
		u.unsaved = make(map[string]useStats)
	}
	u.unsaved[version] = stats
	if len(u.unsaved) == maxUses/2 {
		u.flush()
	}
}

func (u *useTracker) take() map[string]useStats {
	u.mu.Lock()
	defer u.mu.Unlock()
	unsaved := u.unsaved
	u.unsaved = nil
	return unsaved
}

func (u *useTracker) restore(unsaved map[string]useStats) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for version, stats := range unsaved {
		u.addLocked(version, stats)
	}
}

// pin protects name's version from eviction until the matching call to unpin.
func (u *useTracker) pin(name string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.pinned == nil {
		u.pinned = make(map[string]int)
	}
	u.pinned[versionOf(name)]++
}

func (u *useTracker) unpin(name string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	version := versionOf(name)
	if u.pinned[version]--; u.pinned[version] == 0 {
		delete(u.pinned, version)
	}
}

func (u *useTracker) get(version string) (unsaved useStats, pinned bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	unsaved, ok := u.unsaved[version]
	if !ok {
		unsaved = noUses()
	}
	return unsaved, u.pinned[version] > 0
}

func (s *snapshot) savedUses(version string) useStats {
	u, _ := decodeUse(s.get(bucketUses, version))
	return u
}

// flushUses adds the unsaved uses to the index. It must not be called concurrently.
func (d *Disk) flushUses() error {
	unsaved := d.uses.take()
	if len(unsaved) == 0 {
		return nil
	}
	writes, err := d.mergeUses(unsaved)
	if err == nil {
		err = d.index.submit(writes...)
	}
	if err != nil {
		d.uses.restore(unsaved)
	}
	return err
}

// mergeUses returns the index writes that add unsaved usage statistics. It skips deleted versions.
func (d *Disk) mergeUses(unsaved map[string]useStats) (writes []*indexWrite, err error) {
	err = d.index.view(func(s *snapshot) error {
		writes = nil
		c := s.cursor(bucketObjects)
		for _, version := range slices.Sorted(maps.Keys(unsaved)) { // sorted for page locality
			if k, _ := c.seek([]byte(version)); k != nil && versionOf(string(k)) == version {
				value := seal(bucketUses, version, s.savedUses(version).merge(unsaved[version]).encode())
				writes = append(writes, &indexWrite{bucket: bucketUses, name: version, value: value})
			}
		}
		return nil
	})
	return writes, err
}
