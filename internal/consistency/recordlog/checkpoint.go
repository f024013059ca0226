package recordlog

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// A checkpoint lets a start skip a prefix of the file, whose sightings are in sightingsTable. The
// size and the time of each point are differences from those of the previous one.
//
//	checkpoint = 1 offset(varint) fingerprint(uvarint) lines(varint) used(1 byte)
//	             { key(string) points(uvarint) { size(varint) time(varint) } }
const (
	checkpointTable, checkpointKey = "age-checkpoint", "last"
	checkpointFormat               = 1
)

type checkpoint struct {
	offset      int64
	fingerprint uint64 // detects a file that was restored from a backup, or rewritten by another release
	lines       int
	used        bool
	trees       *set
}

func (c *checkpoint) encode() []byte {
	b := binary.AppendUvarint(binary.AppendVarint([]byte{checkpointFormat}, c.offset), c.fingerprint)
	b = table.AppendBool(binary.AppendVarint(b, int64(c.lines)), c.used)
	for _, key := range slices.Sorted(maps.Keys(c.trees.trees)) {
		b = binary.AppendUvarint(table.AppendText(b, key), uint64(len(c.trees.trees[key])))
		var last point
		for _, p := range c.trees.trees[key] {
			b, last = binary.AppendVarint(binary.AppendVarint(b, p.size-last.size), int64(p.time-last.time)), p
		}
	}
	return b
}

// decodeCheckpoint returns the checkpoint at the start of the file if value is invalid.
func decodeCheckpoint(value []byte) checkpoint {
	d := table.Decoder{Rest: value}
	d.Version(checkpointFormat)
	c := checkpoint{d.Varint(), d.Uvarint(), int(d.Varint()), d.Bool(), newSet()}
	for !d.Bad && len(d.Rest) > 0 {
		key, t, last := d.Text(), timeline(nil), point{}
		for n := d.Uvarint(); n > 0 && !d.Bad; n-- {
			last = point{last.size + d.Varint(), last.time + Instant(d.Varint())}
			t = append(t, last)
		}
		c.trees.trees[key] = t
	}
	if d.Bad || c.offset < 0 {
		return checkpoint{trees: newSet()}
	}
	return c
}

// fingerprint returns a hash of the last bytes of a file before an offset.
func fingerprint(name string, offset int64) (uint64, error) {
	file, err := sysfile.Open(name)
	if err != nil {
		return 0, err
	}
	defer file.Close() //nolint:errcheck // read-only file
	data := make([]byte, min(offset, 4<<10))
	_, err = file.ReadAt(data, offset-int64(len(data)))
	return xxhash.Sum64(data), err
}
