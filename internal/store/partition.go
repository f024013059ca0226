package store

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
)

// Place returns an object's partition, from 0 to 65535, or -1 if it has none. fixed reports whether
// all copies of the object must have identical content.
type Place func(name string) (partition int, fixed bool)

// Sum is an order-independent digest of a store's objects in one partition. Two stores with equal
// sums have the same objects.
type Sum struct {
	Objects int64
	Bytes   int64 // total size of the objects with fixed content
	// High and Low are the halves of a sum modulo 2^128. Each object adds the first 16 bytes, big
	// endian, of SHA-256(name | 0 | SHA-256 of the content). If the content is not fixed, 32 zero
	// bytes replace its hash.
	High, Low uint64
	// Kept is the XOR of Key.Hash over the objects that have a Key.Keep.
	Kept uint64
}

func (s Sum) plus(o Sum) Sum {
	low, carry := bits.Add64(s.Low, o.Low, 0)
	high, _ := bits.Add64(s.High, o.High, carry)
	return Sum{Objects: s.Objects + o.Objects, Bytes: s.Bytes + o.Bytes, High: high, Low: low}
}

func (s Sum) minus(o Sum) Sum {
	low, borrow := bits.Sub64(s.Low, o.Low, 0)
	high, _ := bits.Sub64(s.High, o.High, borrow)
	return Sum{Objects: s.Objects - o.Objects, Bytes: s.Bytes - o.Bytes, High: high, Low: low}
}

// Key is a compact description of an object, used to compare replicas.
type Key struct {
	Hash   uint64 // xxHash64 of the name
	Name   string
	Digest uint64    // first 8 bytes of the SHA-256, big endian; 0 if the content is not fixed
	Size   int64     // in bytes; 0 if the content is not fixed
	Used   time.Time // when its module version was last opened or, if never, when the object was stored
	Keep   KeepMark  // of its version; zero with an archive, which replaces the replicas as a safeguard
}

// keyAndSum returns an object's Key and its contribution to its partition's Sum.
func keyAndSum(e Entry, fixed bool) (Key, Sum) {
	if !fixed {
		e.Size, e.SHA256 = 0, [32]byte{}
	}
	text := append(append([]byte(e.Name), 0), e.SHA256[:]...)
	hash := sha256.Sum256(text)
	key := Key{Hash: xxhash.Sum64String(e.Name), Name: e.Name, Digest: binary.BigEndian.Uint64(e.SHA256[:]), Size: e.Size, Used: e.Stored}
	return key, Sum{Objects: 1, Bytes: e.Size, High: binary.BigEndian.Uint64(hash[:]), Low: binary.BigEndian.Uint64(hash[8:])}
}

// partitionSums holds the Sum of every partition. The first call to Sums or Keys computes them (the
// initial count), in 0.2 s of CPU time per 100,000 objects, and writes then update them. A
// large index also saves them; see saveSums.
//
// Each object's Key is persisted in bucketKeys, in the same transaction as its entry, so that keys
// can be listed by partition. An older index may lack keys; the initial count adds them.
type partitionSums struct {
	partition Place       // if nil, no object is in a partition
	counted   atomic.Bool // the initial count is complete

	// countMu serializes index writes with each step of the initial count, until counted is set.
	countMu  sync.Mutex
	examined int    // objects that have been counted
	next     []byte // first name that has not been counted yet

	// suspect makes the next start count again, because an entry is corrupt or keys were missing.
	suspect atomic.Bool
	saved   bool // the last transaction saved the sums; used only by the writer

	mu   sync.Mutex // guards sums; may be acquired while countMu is held
	sums []Sum
}

// sumDelta is the effect of one write on a partition's Sum.
type sumDelta struct {
	name      string
	partition int // -1 if the object has no partition
	add, sub  Sum
}

// updateKey writes or deletes an object's row in bucketKeys and returns the change to its Sum. old
// and value are the sealed entries before and after the write, or nil if there is none.
func (s *partitionSums) updateKey(tx *snapshot, name string, old, value []byte) (m sumDelta, err error) {
	m = (sumDelta{name: name, partition: -1})
	if s.partition == nil {
		return m, nil
	}
	p, fixed := s.partition(name)
	m.partition = p
	if p < 0 {
		return m, nil
	}
	if e, err := unsealEntry(name, old); err == nil {
		_, m.sub = keyAndSum(e, fixed)
	} else if old != nil {
		s.suspect.Store(true)
	}
	key, _ := keyAndSum(Entry{Name: name}, false)
	at, sealed := keyAt(p, key), []byte(nil)
	if e, err := unsealEntry(name, value); err == nil {
		key, m.add = keyAndSum(e, fixed)
		sealed = seal(bucketKeys, string(at), key.encode())
	}
	return m, putOrDelete(tx.bucket(bucketKeys, string(at)), at, sealed)
}

// apply adds committed deltas to the sums, skipping names that the initial count has yet to reach.
// s.countMu must be held unless s.counted is set.
func (s *partitionSums) apply(deltas []sumDelta) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range deltas {
		if m.partition >= 0 && (s.counted.Load() || m.name < string(s.next)) {
			*s.sum(m.partition) = s.sum(m.partition).minus(m.sub).plus(m.add)
		}
	}
}

func (s *partitionSums) sum(p int) *Sum {
	if p >= len(s.sums) {
		s.sums = append(s.sums, make([]Sum, p+1-len(s.sums))...)
	}
	return &s.sums[p]
}

func unsealEntry(name string, value []byte) (Entry, error) {
	payload, err := unseal(bucketObjects, name, value)
	if err != nil {
		return Entry{}, err
	}
	return decodeEntry(name, payload)
}

// keyAt returns the bucketKeys key for k: partition, hash and name.
func keyAt(partition int, k Key) []byte {
	at := binary.BigEndian.AppendUint16(nil, uint16(partition))
	return append(binary.BigEndian.AppendUint64(at, k.Hash), k.Name...)
}

const keyPrefixSize = 2 + 8 // partition and hash, which precede the name

func (k Key) encode() []byte {
	b := binary.LittleEndian.AppendUint64([]byte{keyVersion}, k.Digest)
	return table.AppendTime(binary.AppendUvarint(b, uint64(k.Size)), k.Used)
}

func decodeKey(at, value []byte) (Key, error) {
	payload, err := unseal(bucketKeys, string(at), value)
	if err != nil || len(at) < keyPrefixSize {
		return Key{}, errCodec
	}
	d := table.Decoder{Rest: payload}
	d.Version(keyVersion)
	k := Key{Hash: binary.BigEndian.Uint64(at[2:]), Name: string(at[keyPrefixSize:])}
	if digest := d.Bytes(8); !d.Bad {
		k.Digest = binary.LittleEndian.Uint64(digest)
	}
	k.Size, k.Used = int64(d.Uvarint()), d.Time()
	if d.Bad || k.Size < 0 {
		return Key{}, errCodec
	}
	return k, nil
}

// Sums returns the sums indexed by partition. Trailing empty partitions may be omitted. The first
// call scans the whole index, unless they are saved.
func (d *Disk) Sums(ctx context.Context) ([]Sum, error) {
	s, err := d.ensureCounted(ctx)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	sums := slices.Clone(s.sums)
	s.mu.Unlock()
	if d.archive != nil {
		return sums, nil
	}
	return sums, d.index.view(func(s *snapshot) error {
		s.addKeepSums(sums)
		return nil
	})
}

func (d *Disk) ensureCounted(ctx context.Context) (s *partitionSums, err error) {
	for pacer := new(work.Pacer); pacer.Pause(ctx) == nil; {
		var missing []*indexWrite
		save := false
		err := d.index.withFile(func(f *indexFile) (err error) {
			if s = &f.partitions; s.counted.Load() {
				return nil
			}
			s.countMu.Lock()
			defer s.countMu.Unlock()
			missing, err = f.countPage()
			save = f.savesSums()
			return err
		})
		if save && d.ReadOnly() == nil {
			_ = d.index.transact(nil) // otherwise the next write saves them
		}
		if err == nil {
			err = d.index.submit(missing...)
		}
		if err != nil || s.counted.Load() {
			return s, err
		}
	}
	return nil, context.Cause(ctx)
}

// countPageSize is how many objects are counted in one step, for which commits wait.
const countPageSize = 256

// keySample is the number of objects for which a count checks that they have a row in bucketKeys. It checks
// the others only if one of those rows is missing, which is rare because every release writes them. Each
// check reads a random page, so checking all objects would take hours on a large index that is not in memory.
const keySample = 8 * scanPage

// countPage counts the next page of objects and returns writes that add their missing keys.
// f.partitions.countMu must be held.
func (f *indexFile) countPage() (missing []*indexWrite, err error) {
	s := &f.partitions
	if s.partition == nil || s.counted.Load() {
		s.counted.Store(true)
		return nil, nil
	}
	err = f.view(func(view *snapshot) error {
		c := view.cursor(bucketObjects)
		n := 0
		for name, value := c.seek(s.next); name != nil; name, value = c.next() {
			if n++; n > countPageSize {
				s.next = bytes.Clone(name)
				return nil
			}
			s.examined++
			checksKey := s.examined <= keySample || s.suspect.Load()
			if at := s.count(string(name), view.payload(bucketObjects, string(name), value)); at != nil && checksKey && view.bucket(bucketKeys, string(at)).Get(at) == nil {
				missing = append(missing, &indexWrite{bucket: bucketObjects, name: string(name), keyOnly: true})
				s.suspect.Store(true)
			}
		}
		s.counted.Store(true)
		return nil
	})
	return missing, err
}

// count adds an object to its partition's Sum and returns its key in bucketKeys. It returns nil if
// the object has no partition or its entry is corrupt.
func (s *partitionSums) count(name string, payload []byte) (at []byte) {
	p, fixed := s.partition(name)
	e, err := decodeEntry(name, payload)
	if p < 0 || err != nil {
		return nil
	}
	key, sum := keyAndSum(e, fixed)
	s.mu.Lock()
	defer s.mu.Unlock()
	*s.sum(p) = s.sum(p).plus(sum)
	return keyAt(p, key)
}

// Keys returns up to limit keys of a partition that sort after the given key, ordered by hash and
// then name. Pass the zero Key to start at the beginning.
func (d *Disk) Keys(ctx context.Context, partition int, after Key, limit int) ([]Key, error) {
	if _, err := d.ensureCounted(ctx); err != nil {
		return nil, err
	}
	var page []Key
	from := keyAt(partition, after)
	err := d.index.view(func(s *snapshot) error {
		page = nil
		hasKept := d.archive == nil && s.keepSum(partition) != 0
		c := s.cursor(bucketKeys)
		for at, value := c.seek(from); at != nil && len(page) < limit && bytes.HasPrefix(at, from[:2]); at, value = c.next() {
			k, err := decodeKey(at, value)
			if err != nil || bytes.Equal(at, from) || s.get(bucketObjects, k.Name) == nil { // older releases leave the key of a removed object behind
				continue
			}
			k.Used = s.savedUses(versionOf(k.Name)).merge(usedAt(k.Used)).last
			if hasKept {
				k.Keep = s.keepRow(versionOf(k.Name)).active()
			}
			page = append(page, k)
		}
		return nil
	})
	for i := range page {
		if unsaved, _ := d.uses.get(versionOf(page[i].Name)); unsaved.last.After(page[i].Used) {
			page[i].Used = unsaved.last
		}
	}
	return page, err
}

// Backdate moves an object's Stored time back to the given time, if that is earlier. This lets a
// copy from another node keep the original's time of last use. Backdate returns fs.ErrNotExist for
// a missing object.
func (d *Disk) Backdate(name string, used time.Time) error {
	release, err := d.names.Lock(context.Background(), name)
	if err != nil {
		return err
	}
	defer release()
	r, err := d.record(name)
	if err != nil || !used.Before(r.Stored) {
		return err
	}
	r.Stored = used.UTC()
	d.checked.Remove(name) // the cached verification contains the old entry
	return d.index.put(bucketObjects, name, r.encode())
}

// HasRoom reports whether there is space for objects that are not urgently needed: the disk is
// writable, and usage is below the level at which eviction stops.
func (d *Disk) HasRoom() bool {
	taken, _ := d.budget.taken()
	_, hot := d.hot.Usage() // hot copies are evicted first, so they count as free space
	return d.ReadOnly() == nil && float64(taken-hot) < lowWatermark*float64(d.budget.capacity())
}
