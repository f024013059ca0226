package store

import (
	"io/fs"
	"slices"

	"github.com/ringmod/ringmod/internal/store/indexorder"
	"github.com/ringmod/ringmod/internal/store/table"
)

// These methods implement exported interfaces of other packages. New code should use Disk.Tables.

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

// Finding returns the finding for an object, or fs.ErrNotExist.
func (d *Disk) Finding(name string) (Finding, error) {
	if d.purged(name) {
		return Finding{}, notExist(name)
	}
	values, err := d.Tables().Get(findingsTable, name)
	if err != nil {
		return Finding{}, err
	}
	f, ok := decodeFinding(name, values[0])
	if !ok {
		return Finding{}, fs.ErrNotExist
	}
	return f, nil
}

// PutFinding durably stores or replaces the finding for an object. It tries even on a full disk, so
// that an audit can still report its results.
func (d *Disk) PutFinding(f Finding) error {
	return tables{disk: d, ignoreReadOnly: true}.Apply(table.Put(findingsTable, f.Name, f.encode()))
}

// DropFinding deletes the finding for an object, if there is one.
func (d *Disk) DropFinding(name string) error {
	return tables{disk: d, ignoreReadOnly: true}.Apply(table.Delete(findingsTable, name))
}

// Findings returns up to limit findings in name order. next is where to continue, or "" at the end.
func (d *Disk) Findings(from string, limit int) (all []Finding, next string, err error) {
	rows, next, err := d.Tables().Scan(findingsTable, from, limit)
	for _, row := range rows {
		if f, ok := decodeFinding(row.Key, row.Value); ok {
			all = append(all, f)
		}
	}
	return slices.DeleteFunc(all, func(f Finding) bool { return d.purged(f.Name) }), next, err
}
