// Package changelog is a node's list of who changed what: a set of immutable entries, of which the newest of each kind
// are kept. Package revisions replicates it, and package changeadmin creates the entries.
//
// Any node can receive a command and later be lost, so every node keeps the whole list. Copies merge in any order.
package changelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Values of Change.kind.
const (
	Purge    = "purge"
	Lift     = "lift"
	Publish  = "publish"
	Import   = "import"
	Restore  = "restore"
	Settings = "settings"
	File     = "file"
	Join     = "join"
	LostDisk = "lost-disk"
	Drain    = "drain"
	Forget   = "forget"
	Replicas = "replicas"
)

// Kinds returns the kinds that this release records.
func Kinds() []string {
	return []string{Purge, Lift, Publish, Import, Restore, Settings, File, Join, LostDisk, Drain, Forget, Replicas}
}

// Nodes must agree on these limits, or their lists never become equal.
const (
	maxEntries   = 5000    // of one kind
	maxBytes     = 8 << 20 // of one kind
	maxEntrySize = 1 << 20
	maxKinds     = 32
)

const (
	tableName   = "operator-changes"
	saveTimeout = time.Second
)

var errNotSaved = errors.New("the disk has not stored the change in time")

type change = ringmodv1.Change

func compare(a, b *change) int {
	return cmp.Or(a.GetTime().AsTime().Compare(b.GetTime().AsTime()), cmp.Compare(a.GetId(), b.GetId()))
}

// keyOf returns a string that sorts like compare.
func keyOf(c *change) string {
	return fmt.Sprintf("%016x%016x", c.GetTime().AsTime().UnixNano(), c.GetId())
}

// series is the entries of one kind, oldest first. It retains the newest entry that exceeds the limits, without listing
// it. That tells all nodes, and a restored cluster, up to when entries were dropped.
type series struct {
	entries []*change
	bytes   int
}

func fits(entries, bytes int) bool { return entries <= maxEntries && bytes <= maxBytes }

// Log is safe for concurrent use. Callers must not modify entries after adding them.
type Log struct {
	db     table.DB
	saving chan struct{} // a lock that a context can abandon

	mu      sync.Mutex
	kinds   map[string]*series
	buckets [numBuckets]map[uint64]*change
	digests [numBuckets]uint64
	unsaved map[string]*change // by key; nil for a row to delete
}

// Open reads the list. After an error, the Log has what could be read, and gets the rest from other nodes.
func Open(db table.DB) (*Log, error) {
	l := &Log{db: db, saving: make(chan struct{}, 1), kinds: map[string]*series{}, unsaved: map[string]*change{}}
	for i := range l.buckets {
		l.buckets[i] = map[uint64]*change{}
	}
	for from := ""; ; {
		rows, next, err := db.Scan(tableName, from, 256)
		for _, row := range rows {
			if c := new(change); proto.Unmarshal(row.Value, c) == nil {
				l.add(c)
				delete(l.unsaved, row.Key)
			}
		}
		if from = next; from == "" || err != nil {
			return l, err
		}
	}
}

// IsDamaged reports whether the node's disk may have lost entries.
func (l *Log) IsDamaged() bool { return l.db.Damage(tableName) != 0 }

// Add merges entries in memory. Their order and repetition do not affect the result.
func (l *Log) Add(changes ...*change) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range changes {
		l.add(c)
	}
}

func (l *Log) add(c *change) {
	id, size, s := c.GetId(), proto.Size(c), l.kinds[c.GetKind()]
	valid := id != 0 && size <= maxEntrySize && c.GetTime().IsValid()
	hasRoom := s != nil || len(l.kinds) < maxKinds
	if !valid || !hasRoom || l.buckets[byte(id)][id] != nil {
		return
	}
	if s == nil {
		s = &series{}
		l.kinds[c.GetKind()] = s
	}
	i, _ := slices.BinarySearchFunc(s.entries, c, compare)
	s.entries = slices.Insert(s.entries, i, c)
	s.bytes += size
	l.buckets[byte(id)][id] = c
	l.digests[byte(id)] ^= id
	l.unsaved[keyOf(c)] = c
	for !fits(len(s.entries)-1, s.bytes-proto.Size(s.entries[0])) {
		l.dropOldest(s)
	}
}

func (l *Log) dropOldest(s *series) {
	c := s.entries[0]
	s.entries[0] = nil
	s.entries = s.entries[1:]
	s.bytes -= proto.Size(c)
	delete(l.buckets[byte(c.GetId())], c.GetId())
	l.digests[byte(c.GetId())] ^= c.GetId()
	l.unsaved[keyOf(c)] = nil
}

// Save writes the rows that have changed. It stops waiting for a hung disk. After a failure, the next call tries again.
func (l *Log) Save(ctx context.Context) error {
	l.mu.Lock()
	saved := len(l.unsaved) == 0
	l.mu.Unlock()
	if saved {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	if !work.Send(ctx, l.saving, struct{}{}) {
		return errNotSaved
	}
	done := make(chan error, 1)
	go func() {
		defer func() { <-l.saving }()
		done <- l.write()
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return errNotSaved
	}
}

func (l *Log) write() error {
	l.mu.Lock()
	pending := maps.Clone(l.unsaved)
	l.mu.Unlock()
	var rows []table.Change
	for _, key := range slices.Sorted(maps.Keys(pending)) {
		value, err := proto.Marshal(pending[key])
		if err != nil {
			return err
		}
		rows = append(rows, table.Change{Table: tableName, Key: key, Value: value, Delete: pending[key] == nil})
	}
	if err := table.ApplyInBatches(l.db, rows); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, c := range pending {
		if l.unsaved[key] == c {
			delete(l.unsaved, key)
		}
	}
	return nil
}
