package store

import (
	"slices"

	"github.com/ringmod/ringmod/node/internal/findings"
	"github.com/ringmod/ringmod/node/internal/indexorder"
)

// This file's declarations remain for API compatibility. New code should use Disk.Tables.

// First is an entry of the module index: a version, as MODULE@VERSION, and the Time at which the
// cluster first cached it, in Unix microseconds.
type First = indexorder.Entry

// FirstTimes returns when the cluster first cached each version, or 0 if that is unknown.
func (d *Disk) FirstTimes(versions ...string) (times []int64, err error) {
	return indexorder.Times(d.Tables(), versions...)
}

// Firsts returns up to limit versions in time order, starting at time from. next is where to
// continue, or 0 at the end. limit must exceed the number of versions that share a time.
func (d *Disk) Firsts(from int64, limit int) (all []First, next int64, err error) {
	return indexorder.Scan(d.Tables(), from, limit)
}

// PutFirsts stores or replaces the time at which each version was first cached. The versions must
// be distinct, and calls must not overlap.
func (d *Disk) PutFirsts(all ...First) error { return indexorder.Put(d.Tables(), all...) }

// Finding records that upstream's response for a cached object has changed.
type Finding = findings.Finding

// Finding returns the finding for an object, or fs.ErrNotExist.
func (d *Disk) Finding(name string) (Finding, error) {
	if d.purged(name) {
		return Finding{}, notExist(name)
	}
	return findings.Get(d.Tables(), name)
}

// PutFinding durably stores or replaces the finding for an object. It tries even on a full disk, so
// that an audit can still report its results.
func (d *Disk) PutFinding(f Finding) error {
	return findings.Put(tables{disk: d, ignoreReadOnly: true}, f)
}

// DropFinding deletes the finding for an object, if there is one.
func (d *Disk) DropFinding(name string) error {
	return findings.Delete(tables{disk: d, ignoreReadOnly: true}, name)
}

// Findings returns up to limit findings in name order. next is where to continue, or "" at the end.
func (d *Disk) Findings(from string, limit int) (all []Finding, next string, err error) {
	all, next, err = findings.Scan(d.Tables(), from, limit)
	return slices.DeleteFunc(all, func(f Finding) bool { return d.purged(f.Name) }), next, err
}
