// Package findings stores the results of upstream audits, keyed by object name.
//
// A value has this format (see package codec). An open finding is closed at Unix time 0.
//
//	finding = 1 old new repository ref source text (strings) first looked closed (times)
package findings

import (
	"io/fs"
	"time"

	"github.com/ringmod/ringmod/internal/table"
)

// Table is the name of the table. A purge of an object deletes its row.
const Table = "findings"

const (
	version = 1
	maxText = 512 // bytes stored of each string
)

// Finding records that upstream's answer for a cached object has changed.
type Finding struct {
	Name string // of the object
	// Old is the commit when the object was cached, and New the current one. New is empty if the
	// version no longer exists upstream.
	Old, New   string
	Repository string    // URL, if known
	Ref        string    // in the repository, if known
	Source     string    // of the response
	Text       string    // of the response
	First      time.Time // when the change was first seen
	Looked     time.Time // when upstream was last checked
	Closed     time.Time // when the change was reverted; zero while the finding is open
}

// IsOpen reports whether upstream still differs from the cached object.
func (f *Finding) IsOpen() bool { return f.Closed.IsZero() }

// Get returns the finding for an object, or fs.ErrNotExist.
func Get(db table.DB, name string) (Finding, error) {
	values, err := db.Get(Table, name)
	if err != nil {
		return Finding{}, err
	}
	f, ok := decode(name, values[0])
	if !ok {
		return Finding{}, fs.ErrNotExist
	}
	return f, nil
}

// Put stores or replaces the finding for an object.
func Put(db table.DB, f Finding) error { return db.Apply(table.Put(Table, f.Name, f.encode())) }

// Delete removes the finding for an object, if there is one.
func Delete(db table.DB, name string) error { return db.Apply(table.Delete(Table, name)) }

// Scan returns up to limit findings in name order, and the name at which to continue, or "" at the end.
func Scan(db table.DB, from string, limit int) (all []Finding, next string, err error) {
	rows, next, err := db.Scan(Table, from, limit)
	for _, row := range rows {
		if f, ok := decode(row.Key, row.Value); ok {
			all = append(all, f)
		}
	}
	return all, next, err
}

func (f *Finding) strings() []*string {
	return []*string{&f.Old, &f.New, &f.Repository, &f.Ref, &f.Source, &f.Text}
}

func (f *Finding) encode() []byte {
	b := []byte{version}
	for _, s := range f.strings() {
		b = table.AppendText(b, (*s)[:min(len(*s), maxText)])
	}
	closed := f.Closed
	if closed.IsZero() {
		closed = time.Unix(0, 0)
	}
	return table.AppendTime(table.AppendTime(table.AppendTime(b, f.First), f.Looked), closed)
}

func decode(name string, b []byte) (f Finding, ok bool) {
	d := table.Decoder{Rest: b}
	d.Version(version)
	for _, s := range f.strings() {
		*s = d.Text()
	}
	f.Name, f.First, f.Looked, f.Closed = name, d.Time(), d.Time(), d.Time()
	if f.Closed.Unix() == 0 {
		f.Closed = time.Time{}
	}
	return f, !d.Bad
}
