package store

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"sync"

	"github.com/ringmod/ringmod/internal/store/crcfile"
	"github.com/ringmod/ringmod/internal/store/table"
)

// Index values are sealed: the payload is followed by the CRC-32C (4 bytes, little endian) of
// bucket, 0, name, 0 and payload. A damaged value, key or page is therefore never mistaken for an
// entry. These payloads each start with their format version:
//
//	object   = 2 size(uvarint) stored h1(string) verified(1 byte) sha256(32 bytes) crc32c(4 bytes each)
//	key      = 1 digest(8 bytes, little endian) size(uvarint) stored
//	document = 1 fetched etag(string) last_modified(string) source(string) body(rest)
//
// Package codec defines the encoding of strings and of the times stored and fetched. An object has
// one little-endian crc32c per chunk of chunkSize bytes, including a final partial chunk. verified
// is 0 or 1, and is absent in version 1.
const (
	documentVersion = 1
	keyVersion      = 1
	objectVersion   = 2
)

const chunkSize = crcfile.ChunkSize

var errCodec = errors.New("invalid index entry")

func castagnoli() *crc32.Table { return crcfile.Table() }

// record is an object's full index entry.
type record struct {
	Entry
	sums []uint32 // CRC-32C of each chunk
}

func chunks(size int64) int64 { return (size + chunkSize - 1) / chunkSize }

// sealHeads pools the buffers of sealSum, which would otherwise allocate for every row of a scan.
var sealHeads = sync.Pool{New: func() any { return new([]byte) }}

func sealSum(bucket, name string, payload []byte) uint32 {
	head := sealHeads.Get().(*[]byte) //nolint:errcheck // the pool has one type
	defer sealHeads.Put(head)
	*head = append(append(append(append((*head)[:0], bucket...), 0), name...), 0)
	return crc32.Update(crc32.Checksum(*head, castagnoli()), castagnoli(), payload)
}

func seal(bucket, name string, payload []byte) []byte {
	return binary.LittleEndian.AppendUint32(payload, sealSum(bucket, name, payload))
}

func unseal(bucket, name string, value []byte) ([]byte, error) {
	n := len(value) - 4
	if n < 0 || sealSum(bucket, name, value[:n]) != binary.LittleEndian.Uint32(value[n:]) {
		return nil, errCodec
	}
	return value[:n], nil
}

func (r *record) encode() []byte {
	b := make([]byte, 0, 128+4*len(r.sums))
	b = append(b, objectVersion)
	b = binary.AppendUvarint(b, uint64(r.Size))
	b = table.AppendTime(b, r.Stored)
	b = table.AppendBool(table.AppendText(b, r.H1), r.Verified)
	b = append(b, r.SHA256[:]...)
	for _, sum := range r.sums {
		b = binary.LittleEndian.AppendUint32(b, sum)
	}
	return b
}

func (r *record) write() *indexWrite {
	return &indexWrite{bucket: bucketObjects, name: r.Name, value: seal(bucketObjects, r.Name, r.encode())}
}

// decodeRecord decodes an object payload. The result does not alias b.
func decodeRecord(name string, b []byte) (*record, error) {
	d := table.Decoder{Rest: b}
	r := &record{Entry: readEntry(&d, name, d.Version(objectVersion) > 1)}
	if d.Bad || len(d.Rest)%4 != 0 || chunks(r.Size) != int64(len(d.Rest)/4) {
		return nil, errCodec
	}
	r.sums = make([]uint32, len(d.Rest)/4)
	for i := range r.sums {
		r.sums[i] = binary.LittleEndian.Uint32(d.Rest[4*i:])
	}
	return r, nil
}

// decodeEntry is like decodeRecord but skips the chunk checksums.
func decodeEntry(name string, b []byte) (Entry, error) {
	d := table.Decoder{Rest: b}
	e := readEntry(&d, name, d.Version(objectVersion) > 1)
	if d.Bad {
		return Entry{}, errCodec
	}
	return e, nil
}

func encodeDocument(doc Document) []byte {
	b := make([]byte, 0, 128+len(doc.Body))
	b = table.AppendTime(append(b, documentVersion), doc.Fetched)
	for _, s := range []string{doc.ETag, doc.LastModified, doc.Source} {
		b = table.AppendText(b, s)
	}
	return append(b, doc.Body...)
}

// decodeDocument decodes a document payload. The result does not alias b.
func decodeDocument(b []byte) (Document, error) {
	d := table.Decoder{Rest: b}
	d.Version(documentVersion)
	doc := Document{Fetched: d.Time(), ETag: d.Text(), LastModified: d.Text(), Source: d.Text()}
	if d.Bad {
		return Document{}, errCodec
	}
	doc.Body = append([]byte{}, d.Rest...)
	return doc, nil
}

func readEntry(d *table.Decoder, name string, hasVerified bool) Entry {
	e := Entry{Name: name, Size: int64(d.Uvarint()), Stored: d.Time(), Proof: Proof{H1: d.Text()}}
	if hasVerified {
		e.Verified = d.Bool()
	}
	copy(e.SHA256[:], d.Bytes(len(e.SHA256)))
	if e.Size < 0 {
		d.Fail()
	}
	return e
}
