package store

import (
	"context"
	"math"
)

// Room returns how many more bytes imports may make unevictable. They displace only Orphaned and Public
// versions, and leave space for downloads if there is a source. Room scans the whole index.
func (d *Disk) Room(ctx context.Context) (bytes int64, err error) {
	if d.budget.capacity() == math.MaxInt64 {
		return math.MaxInt64, nil
	}
	err = d.eachVersion(ctx, func(v *version) {
		if d.isDisplaceable(v) {
			bytes += v.bytes
		}
	})
	return bytes + d.FreeRoom(), err
}

// FreeRoom is the part of Room that needs no eviction. It is cheap, and may be negative.
func (d *Disk) FreeRoom() int64 {
	capacity := d.budget.capacity()
	if capacity == math.MaxInt64 {
		return capacity
	}
	level := importWatermark
	if d.noSource {
		level = lowWatermark // the rest is for the index to grow
	}
	taken, _ := d.budget.taken()
	_, hot := d.hot.Usage()
	return int64(level*float64(capacity)) - taken + hot
}

func (d *Disk) isDisplaceable(v *version) bool {
	_ = d.isEvictable(v) // it sets v.class and v.lastCopy; a pin is brief
	return !v.lastCopy && v.class <= Public
}

// KeepCost returns how much of Room it takes to store a module file of the given size, unless that
// is already stored, and to keep its version.
func (d *Disk) KeepCost(name string, size int64) (bytes int64, err error) {
	row, files, err := d.readKeep(versionOf(name))
	v := &version{name: versionOf(name), keep: row}
	bytes = charge(size)
	for _, e := range files {
		v.suffixes, v.bytes = append(v.suffixes, e.Name[len(v.name):]), v.bytes+charge(e.Size)
		if e.Name == name {
			bytes = 0
		}
	}
	if len(files) > 0 && d.isDisplaceable(v) {
		bytes += v.bytes
	}
	return bytes, err
}

// HasRoomToKeep reports whether the disk can store kept versions, if necessary by evicting others.
func (d *Disk) HasRoomToKeep() bool { return d.ReadOnly() == nil && !d.isFullOfLastCopies() }
