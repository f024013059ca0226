package store

import (
	"time"

	"github.com/ringmod/ringmod/internal/store/table"
)

// findingsTable has the results of upstream audits by object name. A purge of an object deletes its row.
// A value has this format (see table.Decoder). An open finding is closed at Unix time 0.
//
//	finding = 1 old new repository ref source text (strings) first looked closed (times)
const findingsTable = "findings"

const (
	findingVersion = 1
	maxFindingText = 512 // bytes stored of each string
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

func (f *Finding) strings() []*string {
	return []*string{&f.Old, &f.New, &f.Repository, &f.Ref, &f.Source, &f.Text}
}

func (f *Finding) encode() []byte {
	b := []byte{findingVersion}
	for _, s := range f.strings() {
		b = table.AppendText(b, (*s)[:min(len(*s), maxFindingText)])
	}
	closed := f.Closed
	if closed.IsZero() {
		closed = time.Unix(0, 0)
	}
	return table.AppendTime(table.AppendTime(table.AppendTime(b, f.First), f.Looked), closed)
}

func decodeFinding(name string, b []byte) (f Finding, ok bool) {
	d := table.Decoder{Rest: b}
	d.Version(findingVersion)
	for _, s := range f.strings() {
		*s = d.Text()
	}
	f.Name, f.First, f.Looked, f.Closed = name, d.Time(), d.Time(), d.Time()
	if f.Closed.Unix() == 0 {
		f.Closed = time.Time{}
	}
	return f, !d.Bad
}
