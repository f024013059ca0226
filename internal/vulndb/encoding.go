package vulndb

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// An encoded snapshot has these parts. Integers are big-endian, times are int64 Unix nanoseconds, and
// a block is a uint32 length followed by that many bytes.
//
//	magic, format version (one byte)
//	Checked
//	block: a JSON array of sourceHeader
//	for each record, by source and ID: FirstSeen, block: the gzip-compressed OSV document
//	CRC-32 of all preceding bytes
//
// Digest is the SHA-256 hash of the bytes between Checked and the CRC.
const (
	magic         = "ringmod vulndb\n"
	formatVersion = 1
	contentOffset = len(magic) + 1 + 8
	maxHeaderSize = 1 << 20
)

var errSnapshotSize = fmt.Errorf("%w: the snapshot exceeds %s", ErrTooLarge, textfmt.Size(MaxSize))

type sourceHeader struct {
	Source
	Records int `json:"records"`
	// Actual is the modification time of a main database whose Modified field holds Meta.Floor,
	// because older releases order snapshots by that field.
	Actual time.Time `json:"actual,omitzero"`
}

func (s *Snapshot) encode(total usage) error {
	sources := sliceutil.Map(s.databases, func(d *Database) sourceHeader { return sourceHeader{Source: d.source, Records: len(d.entries)} })
	if main := &sources[0]; !s.meta.Floor.IsZero() {
		main.Modified, main.Actual = s.meta.Floor, main.Modified
	}
	header, err := json.Marshal(sources)
	if err != nil {
		return err
	}
	size := contentOffset + 4 + len(header) + 12*total.records + total.compressed + crc32.Size
	if size > MaxSize || len(header) > maxHeaderSize {
		return errSnapshotSize
	}
	data := append(append(make([]byte, 0, size), magic...), formatVersion)
	data = appendBlock(data, s.meta.Checked, header)
	for _, d := range s.databases {
		for _, e := range d.entries {
			data = appendBlock(data, e.FirstSeen, e.gzip)
			e.gzip = slices.Clip(data[len(data)-len(e.gzip):])
		}
	}
	s.meta.Digest = digest(data)
	s.data = binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(data))
	return nil
}

func digest(body []byte) string {
	sum := sha256.Sum256(body[contentOffset:])
	return hex.EncodeToString(sum[:])
}

// appendBlock appends a time and a block.
func appendBlock(data []byte, t time.Time, block []byte) []byte {
	data = binary.BigEndian.AppendUint64(data, uint64(t.UnixNano()))
	return append(binary.BigEndian.AppendUint32(data, uint32(len(block))), block...)
}

// cutBlock is the inverse of appendBlock.
func cutBlock(data []byte) (t time.Time, block, rest []byte, err error) {
	if len(data) < 12 || uint64(binary.BigEndian.Uint32(data[8:])) > uint64(len(data)-12) {
		return time.Time{}, nil, nil, io.ErrUnexpectedEOF
	}
	end := 12 + int(binary.BigEndian.Uint32(data[8:]))
	return time.Unix(0, int64(binary.BigEndian.Uint64(data))).UTC(), data[12:end:end], data[end:], nil
}

// Decode validates the result of [Snapshot.Bytes], including every record. The snapshot refers to
// data, which must not be modified afterwards.
func Decode(data []byte) (*Snapshot, error) {
	switch {
	case len(data) > MaxSize:
		return nil, errSnapshotSize
	case len(data) < contentOffset+crc32.Size || !bytes.HasPrefix(data, []byte(magic)):
		return nil, errors.New("not a vulnerability database snapshot")
	case data[len(magic)] != formatVersion:
		return nil, fmt.Errorf("the vulnerability database snapshot has unsupported format %d: upgrade ringmod", data[len(magic)])
	}
	s := &Snapshot{data: data}
	if err := s.decode(); err != nil {
		return nil, fmt.Errorf("corrupt vulnerability database snapshot: %w", err)
	}
	return s, nil
}

func (s *Snapshot) decode() error {
	body := s.data[:len(s.data)-crc32.Size]
	if crc32.ChecksumIEEE(body) != binary.BigEndian.Uint32(s.data[len(body):]) {
		return errors.New("checksum mismatch")
	}
	checked, header, rest, err := cutBlock(body[len(magic)+1:])
	if err != nil {
		return err
	}
	s.meta.Checked, s.meta.Digest = checked, digest(body)
	var sources []sourceHeader
	if len(header) > maxHeaderSize || json.Unmarshal(header, &sources) != nil || len(sources) == 0 {
		return errors.New("invalid list of sources")
	}
	if main := &sources[0]; !main.Actual.IsZero() {
		s.meta.Floor, main.Modified = main.Modified, main.Actual
	}
	var (
		total  usage
		reader decompressor
	)
	for _, h := range sources {
		d := &Database{source: h.Source}
		// An older release drops the flag from a source that has never been read.
		d.source.Unread = h.Unread || h.Modified.IsZero()
		for range h.Records {
			var e *entry
			if e, rest, err = reader.cutEntry(rest); err != nil {
				return fmt.Errorf("record %d: %w", total.records+1, err)
			}
			if err := total.add(e); err != nil {
				return err
			}
			d.entries = append(d.entries, e)
		}
		s.databases = append(s.databases, d)
	}
	if len(rest) > 0 {
		return errors.New("data after the last record")
	}
	return s.index()
}

// decompressor reuses its buffers from one record to the next.
type decompressor struct {
	reader gzip.Reader
	buf    bytes.Buffer
}

// decompress returns a document that is valid until the next call.
func (d *decompressor) decompress(data []byte) ([]byte, error) {
	if err := d.reader.Reset(bytes.NewReader(data)); err != nil {
		return nil, err
	}
	d.buf.Reset()
	if _, err := d.buf.ReadFrom(io.LimitReader(&d.reader, MaxRecordSize+1)); err != nil {
		return nil, err
	}
	if d.buf.Len() > MaxRecordSize {
		return nil, errRecordSize
	}
	return d.buf.Bytes(), nil
}

func (d *decompressor) cutEntry(data []byte) (e *entry, rest []byte, err error) {
	firstSeen, block, rest, err := cutBlock(data)
	if err != nil {
		return nil, nil, err
	}
	document, err := d.decompress(block)
	if err != nil {
		return nil, nil, err
	}
	if e, _, err = parse(document); err != nil {
		return nil, nil, err
	}
	e.FirstSeen, e.gzip, e.size = firstSeen, block, len(document)
	return e, rest, nil
}

// WithChecked returns a snapshot with the same content and another Checked time.
func (s *Snapshot) WithChecked(checked time.Time) *Snapshot {
	next := &Snapshot{data: bytes.Clone(s.data), meta: Meta{Floor: s.meta.Floor, Checked: checked.UTC(), Digest: s.meta.Digest}}
	body := next.data[:len(next.data)-crc32.Size]
	binary.BigEndian.PutUint64(body[len(magic)+1:], uint64(checked.UnixNano()))
	binary.BigEndian.PutUint32(next.data[len(body):], crc32.ChecksumIEEE(body))
	// Point copies of the entries into the new data, so that the old data can be freed.
	_, _, rest, _ := cutBlock(body[len(magic)+1:])
	for _, d := range s.databases {
		moved := &Database{source: d.source}
		for _, old := range d.entries {
			e := *old
			_, e.gzip, rest, _ = cutBlock(rest)
			moved.entries = append(moved.entries, &e)
		}
		next.databases = append(next.databases, moved)
	}
	_ = next.index() // s passed the same checks
	return next
}
