// Package vulndb parses OSV records and matches module versions against an immutable snapshot of them.
//
// It decides which records report malware, how aliases, package paths and irregular version bounds are
// interpreted, and which version is a fix. Package policy decides whether a match denies a download, and
// package impact reports matches among the versions in use.
package vulndb

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Limits of a snapshot. The Go database uses about 5% of each.
const (
	// MaxSize is the size of an encoded snapshot.
	MaxSize = 64 << 20
	// MaxRecords is the number of records.
	MaxRecords = 100_000
	// MaxRecordSize is the size of one OSV document.
	MaxRecordSize = 4 << 20
	// MaxDecompressedSize is the total size of the OSV documents.
	MaxDecompressedSize = 256 << 20

	maxModules = 1000   // per record
	maxEvents  = 10_000 // per element of the "affected" list
)

var (
	// ErrUnavailable means that no snapshot has been loaded.
	ErrUnavailable = errors.New("the vulnerability database is not available")
	// ErrNeverRead means that the cluster has never read a source that it was started with.
	ErrNeverRead = errors.New("the nodes have not been able to read the --vulndb sources yet")
	// ErrNoSource means that the cluster can get a snapshot only from an import.
	ErrNoSource = errors.New("the cluster is offline")
	// ErrNotLoaded means that nothing has asked the cluster to load a snapshot yet.
	ErrNotLoaded = errors.New("the vulnerability database has not been loaded")
	// ErrDisabled means that the database is turned off.
	ErrDisabled = errors.New("the vulnerability database is disabled (--vulndb off)")
	// ErrTooLarge means that a source or snapshot exceeds a limit.
	ErrTooLarge = errors.New("the vulnerability database is too large")
)

// Meta describes a snapshot.
type Meta struct {
	// Sources names the sources, without credentials. The first is the main database.
	Sources []string
	// Modified is when the main database last changed.
	Modified time.Time
	// Floor is set if the snapshot replaced one whose main database was modified later, because
	// --vulndb changed. It keeps the order of snapshots from going backward.
	Floor time.Time
	// Checked is when the sources were last read.
	Checked time.Time
	// Records counts the stored records, and Skipped the malformed ones.
	Records, Skipped int
	// Digest identifies the content. It does not depend on Checked.
	Digest string
}

// Rank returns Floor if that is set, and otherwise Modified.
func (m Meta) Rank() time.Time { return cmp.Or(m.Floor, m.Modified) }

// Compare orders snapshots by Rank, Checked and Digest. The zero Meta stands for no snapshot.
func (m Meta) Compare(to Meta) int {
	return cmp.Or(m.Rank().Compare(to.Rank()), m.Checked.Compare(to.Checked), strings.Compare(m.Digest, to.Digest))
}

// Newer reports whether m replaces than.
func (m Meta) Newer(than Meta) bool { return m.Compare(than) > 0 }

// Snapshot is an immutable set of records. The OSV documents stay compressed in memory.
type Snapshot struct {
	data      []byte
	meta      Meta
	databases []*Database
	entries   []*entry // sorted by ID
	matcher
}

// Bytes returns the encoded snapshot. Callers must not modify it.
func (s *Snapshot) Bytes() []byte { return s.data }

// Meta describes the snapshot. It returns the zero Meta for nil.
func (s *Snapshot) Meta() Meta {
	if s == nil {
		return Meta{}
	}
	return s.meta
}

// Newer reports whether s replaces than. Either may be nil.
func (s *Snapshot) Newer(than *Snapshot) bool { return s.Meta().Newer(than.Meta()) }

// Info describes the snapshot for API responses. It returns nil for nil.
func (s *Snapshot) Info(now time.Time) *ringmodv1.VulnDBInfo {
	if s == nil {
		return nil
	}
	return &ringmodv1.VulnDBInfo{
		Sources:  slices.Clone(s.meta.Sources),
		Modified: timestamppb.New(s.meta.Modified),
		Age:      durationpb.New(max(0, now.Sub(s.meta.Modified)).Truncate(time.Second)),
		Checked:  timestamppb.New(s.meta.Checked),
	}
}

// Gaps returns the reasons why the snapshot may lack records. The details name sources, so only
// admins may see them. It returns nil for nil.
func (s *Snapshot) Gaps() (gaps []*ringmodv1.Gap) {
	for _, d := range s.Databases() {
		if d.source.Unread {
			gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_FEED, Detail: d.source.Name})
		}
		if n := d.source.Skipped; n > 0 {
			detail := fmt.Sprintf("%d malformed in %s; the node logs name the files", n, d.source.Name)
			gaps = append(gaps, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_UNREADABLE_RECORD, Detail: detail})
		}
	}
	return gaps
}

// LacksInitialSource reports whether s has nothing from a source that the cluster was started with.
// It returns false for nil.
func (s *Snapshot) LacksInitialSource() bool {
	return s != nil && slices.ContainsFunc(s.databases, func(d *Database) bool { return d.source.Initial && len(d.entries) == 0 })
}

// Databases returns the snapshot's records by source, for reuse in [Supersede]. It returns nil for nil.
func (s *Snapshot) Databases() []*Database {
	if s == nil {
		return nil
	}
	return slices.Clone(s.databases)
}

// index derives the lookup structures and counts from s.databases.
func (s *Snapshot) index() error {
	s.meta.Modified = s.databases[0].source.Modified
	for _, d := range s.databases {
		s.meta.Sources = append(s.meta.Sources, d.source.Name)
		s.meta.Skipped += d.source.Skipped
		s.entries = append(s.entries, d.entries...)
	}
	s.meta.Records = len(s.entries)
	if s.meta.Modified.IsZero() || len(s.databases[0].entries) == 0 {
		return errors.New("the main database has no records or no modification time")
	}
	slices.SortFunc(s.entries, compareIDs)
	for i, e := range s.entries {
		if i > 0 && s.entries[i-1].ID == e.ID {
			return errors.New("duplicate record " + e.ID)
		}
	}
	s.matcher = newMatcher(s.entries)
	return nil
}

func compareIDs(a, b *entry) int { return strings.Compare(a.ID, b.ID) }
