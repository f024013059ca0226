package store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	bolt "go.etcd.io/bbolt"

	"github.com/ringmod/ringmod/internal/table/codec"
)

// Place returns where the object of that name belongs: in a partition from 0 to 65535,
// or nowhere (-1). fixed says that all copies of it must have the same bytes.
type Place func(name string) (partition int, fixed bool)

// Sum sums up what a store holds of a partition. Two stores hold the same if their
// sums are equal.
type Sum struct {
	Objects int64
	Bytes   int64 // of those that are fixed
	// High and Low are the halves of a sum modulo 2^128: of the first 16 bytes, big
	// endian, of SHA-256(name | 0 | SHA-256 of the object) for each object. One that is
	// not fixed counts with 32 zero bytes for its hash.
	High, Low uint64
}

func (s Sum) plus(o Sum) Sum {
	low, carry := bits.Add64(s.Low, o.Low, 0)
	high, _ := bits.Add64(s.High, o.High, carry)
	return Sum{s.Objects + o.Objects, s.Bytes + o.Bytes, high, low}
}

func (s Sum) minus(o Sum) Sum {
	low, borrow := bits.Sub64(s.Low, o.Low, 0)
	high, _ := bits.Sub64(s.High, o.High, borrow)
	return Sum{s.Objects - o.Objects, s.Bytes - o.Bytes, high, low}
}

// Key is an object in short, for comparison.
type Key struct {
	Hash   uint64 // xxHash64 of the name
	Name   string
	Digest uint64    // first 8 bytes of the SHA-256, big endian; 0 where the bytes are not fixed
	Size   int64     // bytes; 0 likewise
	Used   time.Time // when it was last opened, or else stored
}

func (k Key) compare(o Key) int {
	return cmp.Or(cmp.Compare(k.Hash, o.Hash), cmp.Compare(k.Name, o.Name))
}

// weigh returns the key of an object and what it adds to the sum of its partition.
func keyAndSum(e Entry, fixed bool) (Key, Sum) {
	if !fixed {
		e.Size, e.SHA256 = 0, [32]byte{}
	}
	text := append(append([]byte(e.Name), 0), e.SHA256[:]...)
	hash := sha256.Sum256(text)
	key := Key{Hash: xxhash.Sum64String(e.Name), Name: e.Name, Digest: binary.BigEndian.Uint64(e.SHA256[:]), Size: e.Size, Used: e.Stored}
	return key, Sum{1, e.Size, binary.BigEndian.Uint64(hash[:]), binary.BigEndian.Uint64(hash[8:])}
}

// shares are the sums of all partitions. They are not kept in the index but counted at
// the first call of Sums or Keys: that costs 0.2 s of a processor for 100,000 objects, in
// the background, and cannot be wrong for longer than the process lives; kept, each
// commit would write one page more.
//
// The keys, which have to be found by partition, do stand in the index, in a bucket of
// their own that is written with that of the objects. An older index may have none; what
// is missing is put there while counting.
type partitionSums struct {
	partition Place       // nil = objects belong nowhere
	counted   atomic.Bool // all are

	// order is held over each transaction that writes and over each page that is
	// counted, until all are.
	countMu sync.Mutex
	next    []byte // names from here on are to be counted

	mu   sync.Mutex // may be taken under order
	sums []Sum
}

// move is what a write does to a partition.
type sumDelta struct {
	name      string
	partition int // -1 = none
	add, sub  Sum
}

// move puts or removes the key of an object that is written, and returns what that
// does to its partition. old and value are sealed; nil is none.
func (s *partitionSums) updateKey(f *indexFile, tx *bolt.Tx, name string, old, value []byte) (m sumDelta, err error) {
	if m = (sumDelta{name: name, partition: -1}); s.partition == nil {
		return m, nil
	}
	p, fixed := s.partition(name)
	if m.partition = p; p < 0 {
		return m, nil
	}
	if e, err := unsealEntry(name, old); err == nil {
		_, m.sub = keyAndSum(e, fixed)
	}
	key, _ := keyAndSum(Entry{Name: name}, false)
	at, sealed := keyAt(p, key), []byte(nil)
	if e, err := unsealEntry(name, value); err == nil {
		key, m.add = keyAndSum(e, fixed)
		sealed = seal(bucketKeys, string(at), key.encode())
	}
	return m, putOrDelete(f.bucket(tx, bucketKeys, string(at)), at, sealed)
}

// apply makes moves that are durable count. s.order is held unless all are counted.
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

// keyAt is where a key lies in its bucket: partition, hash, name.
func keyAt(partition int, k Key) []byte {
	at := binary.BigEndian.AppendUint16(nil, uint16(partition))
	return append(binary.BigEndian.AppendUint64(at, k.Hash), k.Name...)
}

const keyPrefixSize = 2 + 8 // bytes before the name

func (k Key) encode() []byte {
	b := binary.LittleEndian.AppendUint64([]byte{keyVersion}, k.Digest)
	return codec.AppendTime(binary.AppendUvarint(b, uint64(k.Size)), k.Used)
}

func decodeKey(at, value []byte) (Key, error) {
	payload, err := unseal(bucketKeys, string(at), value)
	if err != nil || len(at) < keyPrefixSize {
		return Key{}, errCodec
	}
	d := codec.Decoder{Rest: payload}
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

// Sums returns the sum of each partition from 0 on; those that are missing at the end
// are empty. The first call counts, which reads the whole index.
func (d *Disk) Sums(ctx context.Context) ([]Sum, error) {
	s, err := d.ensureCounted(ctx)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.sums), nil
}

// counted returns the shares when all objects are counted.
func (d *Disk) ensureCounted(ctx context.Context) (s *partitionSums, err error) {
	for ctx.Err() == nil {
		var missing []*indexWrite
		err := d.index.withFile(func(f *indexFile) (err error) {
			if s = &f.partitions; s.counted.Load() {
				return nil
			}
			s.countMu.Lock()
			defer s.countMu.Unlock()
			missing, err = f.countPage()
			return err
		})
		if err == nil {
			err = d.index.submit(missing...)
		}
		if err != nil || s.counted.Load() {
			return s, err
		}
	}
	return nil, context.Cause(ctx)
}

// countPage counts some more objects, and returns what puts the keys in place that are
// missing. f.shares.order is held.
func (f *indexFile) countPage() (missing []*indexWrite, err error) {
	s := &f.partitions
	if s.partition == nil || s.counted.Load() {
		s.counted.Store(true)
		return nil, nil
	}
	err = f.view(func(view *snapshot) error {
		keys, c := view.all(bucketKeys), view.all(bucketObjects).Cursor()
		n := 0
		for name, value := c.Seek(s.next); name != nil; name, value = c.Next() {
			if n++; n > scanPage {
				s.next = bytes.Clone(name)
				return nil
			}
			if at := s.count(string(name), value); at != nil && keys.Get(at) == nil {
				missing = append(missing, &indexWrite{bucket: bucketObjects, name: string(name), keyOnly: true})
			}
		}
		s.counted.Store(true)
		return nil
	})
	return missing, err
}

// count adds an object to its partition and returns where its key should be, nil for nowhere.
func (s *partitionSums) count(name string, value []byte) (at []byte) {
	p, fixed := s.partition(name)
	e, err := unsealEntry(name, value)
	if p < 0 || err != nil {
		return nil
	}
	key, sum := keyAndSum(e, fixed)
	s.mu.Lock()
	defer s.mu.Unlock()
	*s.sum(p) = s.sum(p).plus(sum)
	return keyAt(p, key)
}

// Keys returns keys of a partition, at most most, in the order of hash and name, from
// behind after on; no key is before the zero Key.
func (d *Disk) Keys(ctx context.Context, partition int, after Key, limit int) ([]Key, error) {
	if _, err := d.ensureCounted(ctx); err != nil {
		return nil, err
	}
	var page []Key
	from, end := keyAt(partition, after), keyAt(partition+1, Key{})
	err := d.index.view(func(s *snapshot) error {
		page = nil
		c := s.file.span(s.tx, bucketKeys, from, end).Cursor()
		for at, value := c.Seek(from); at != nil && len(page) < limit && bytes.HasPrefix(at, from[:2]); at, value = c.Next() {
			k, err := decodeKey(at, value)
			if err != nil || bytes.Equal(at, from) || s.get(bucketObjects, k.Name) == nil { // an older ringmod has removed the object
				continue
			}
			k.Used = s.savedUses(versionOf(k.Name)).merge(usedAt(k.Used)).last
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

// Backdate says that the object of that name, which was stored just now, has not been
// used since then but elsewhere, at a time before. fs.ErrNotExist: there is none.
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
	d.checked.Remove(name) // it has the entry, too
	return d.index.put(bucketObjects, name, r.encode())
}

// HasRoom reports whether what is not needed at once may be stored: the disk takes
// new objects, and what is there is less than eviction leaves.
func (d *Disk) HasRoom() bool {
	taken, _ := d.budget.taken()
	_, hot := d.hot.Usage() // goes first
	return d.ReadOnly() == nil && float64(taken-hot) < lowWatermark*float64(d.budget.capacity())
}
