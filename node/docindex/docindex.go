// Package docindex keeps the names and digests of a node's lists, @latest responses and provisional copies, by partition.
// With it, replicas compare their documents without reading them. Its table has these rows, whose numbers are big-endian:
//
//	"d" group(1) offset(1) name → digest(8)
//	"s" group(1)                → sum of the digests(8), for each of the group's 64 partitions
//	"p" name                    → empty, for a provisional copy
//	"index"                     → the state of the store's index when the table was built
package docindex

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

const (
	tableName = "document-digests"
	stateKey  = "index"

	digestRows, sumRows, provisionalRows = "d", "s", "p"

	groupSize = 64
	groups    = (ring.Partitions + groupSize - 1) / groupSize
)

// Index is safe for concurrent use. It notices neither a write nor a removal before Update.
type Index struct {
	// Names returns the names of all stored documents.
	Names func(ctx context.Context) ([]string, error)
	// Read returns the body of a document, or fs.ErrNotExist.
	Read   func(name string) ([]byte, error)
	Tables table.DB // of the same store

	locks work.KeyLock // by the key of a row
	state string       // for which the sums were loaded

	sums [groups * groupSize]atomic.Uint64
}

// Covers reports whether t is a document that commands need in an outage, and so is indexed.
func Covers(t target.Target) bool {
	return t.Kind == target.List || t.Kind == target.Latest || t.IsProvisional()
}

func prefixOf(p ring.Partition) string {
	return digestRows + string([]byte{byte(p / groupSize), byte(p % groupSize)})
}

func groupOf(t target.Target) int { return int(ring.OfTarget(t)) / groupSize }

func encode(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// decode returns 0 for a row that is absent.
func decode(value []byte) uint64 {
	if len(value) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64(value)
}

// Update reads a document again. Call it after each write. After a failure, the next call repairs the index.
func (x *Index) Update(name string) {
	if t, err := target.Parse(name); err == nil && Covers(t) {
		_ = x.update(groupOf(t), []target.Target{t}, false)
	}
}

// update indexes some documents of a group, and loads its sums. If isWhole is set, it adds those that have rows, and computes the sums again.
//
//nolint:contextcheck,nolintlint // the rows must follow a write even if its caller has left
func (x *Index) update(group int, documents []target.Target, isWhole bool) error {
	keys := []string{sumRows + string([]byte{byte(group)})}
	release, _ := x.locks.Lock(context.Background(), keys[0])
	defer release()
	if isWhole {
		names, _ := table.Suffixes(x.Tables, tableName, digestRows+string([]byte{byte(group)}))
		documents = sliceutil.Unique(append(documents, parseAll(sliceutil.Map(names, func(key string) string { return key[min(1, len(key)):] }))...))
	}
	for _, t := range documents {
		keys = append(keys, prefixOf(ring.OfTarget(t))+t.String())
	}
	values, err := x.Tables.Get(tableName, keys...)
	if err != nil {
		return err
	}
	storedSums := append(values[0], make([]byte, max(0, 8*groupSize-len(values[0])))...)
	var sums [groupSize]uint64
	for i := 0; i < groupSize && !isWhole; i++ {
		sums[i] = decode(storedSums[8*i:])
	}
	var rows []table.Change
	for i, t := range documents {
		digest, err := x.digestOf(t.String())
		if err != nil {
			return err
		}
		old, sum := decode(values[i+1]), &sums[ring.OfTarget(t)%groupSize]
		*sum += digest
		if !isWhole {
			*sum -= old
		}
		if digest != old {
			rows = append(rows, rowsOf(keys[i+1], t, digest)...)
		}
	}
	if encoded := slices.Concat(sliceutil.Map(sums[:], encode)...); !bytes.Equal(encoded, storedSums) {
		rows = append(rows, table.Put(tableName, keys[0], encoded))
	}
	if err := table.ApplyInBatches(x.Tables, rows); err != nil {
		return err
	}
	for i, sum := range sums {
		x.sums[group*groupSize+i].Store(sum)
	}
	return nil
}

// digestOf returns 0 for a document that is absent.
func (x *Index) digestOf(name string) (uint64, error) {
	body, err := x.Read(name)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	return xxhash.Sum64String(name + "\x00" + string(body)), err
}

func rowsOf(key string, t target.Target, digest uint64) []table.Change {
	rows := []table.Change{{Table: tableName, Key: key, Value: encode(digest), Delete: digest == 0}}
	if t.IsProvisional() {
		rows = append(rows, table.Change{Table: tableName, Key: provisionalRows + t.String(), Delete: digest == 0})
	}
	return rows
}

// Load makes the index usable. It reads all documents only the first time, or if the store's index was damaged or replaced.
func (x *Index) Load(ctx context.Context) error {
	release, err := x.locks.Lock(ctx, stateKey)
	if err != nil {
		return err
	}
	defer release()
	log, err := changes.Log(changes.Table).End(x.Tables)
	state := fmt.Sprint(log.Epoch, x.Tables.Damage(tableName), x.Tables.Damage(table.Objects))
	if err != nil || state == x.state {
		return err
	}
	values, err := x.Tables.Get(tableName, stateKey)
	if err != nil {
		return err
	}
	if string(values[0]) != state {
		err = x.rebuild(ctx, state)
	}
	for group := 0; group < groups && err == nil; group++ {
		err = x.update(group, nil, false)
	}
	if err == nil {
		x.state = state
	}
	return err
}

func (x *Index) rebuild(ctx context.Context, state string) error {
	names, err := x.Names(ctx)
	if err != nil {
		return err
	}
	var byGroup [groups][]target.Target
	for _, t := range parseAll(names) {
		byGroup[groupOf(t)] = append(byGroup[groupOf(t)], t)
	}
	for group, documents := range byGroup {
		if err := errors.Join(x.update(group, documents, true), ctx.Err()); err != nil {
			return err
		}
	}
	return x.Tables.Apply(table.Put(tableName, stateKey, []byte(state)))
}

// Sum returns the digest of a partition's documents, as in PartitionDigest.documents. It does no I/O.
func (x *Index) Sum(p ring.Partition) uint64 { return x.sums[p].Load() }

// In returns the sorted names of a partition's documents, as far as the table can be read.
func (x *Index) In(p ring.Partition) []string {
	names, _ := table.Suffixes(x.Tables, tableName, prefixOf(p))
	return names
}

// Provisional is like In for all provisional copies.
func (x *Index) Provisional() []target.Target {
	names, _ := table.Suffixes(x.Tables, tableName, provisionalRows)
	return parseAll(names)
}

// parseAll returns the documents among names that the index covers.
func parseAll(names []string) (documents []target.Target) {
	for _, name := range names {
		if t, err := target.Parse(name); err == nil && Covers(t) {
			documents = append(documents, t)
		}
	}
	return documents
}
