package table

import (
	"encoding/binary"
	"time"
)

// A record starts with a version byte, followed by fields:
//
//	time   = seconds(varint) nanoseconds(uvarint)
//	string = length(uvarint) bytes
//	bool   = 0 or 1 (1 byte)

// AppendTime appends a time.
func AppendTime(b []byte, t time.Time) []byte {
	return binary.AppendUvarint(binary.AppendVarint(b, t.Unix()), uint64(t.Nanosecond()))
}

// AppendText appends a string.
func AppendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// AppendBool appends a bool.
func AppendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

// Decoder consumes fields from the start of Rest. After the first invalid field, Bad is set and
// the remaining results are meaningless, so callers check Bad once, at the end.
type Decoder struct {
	Rest []byte
	Bad  bool
}

// Fail marks the record as invalid.
func (d *Decoder) Fail() { d.Rest, d.Bad = nil, true }

// Version reads a version between 1 and newest.
func (d *Decoder) Version(newest byte) byte {
	v := d.Bytes(1)
	if d.Bad || v[0] < 1 || v[0] > newest {
		d.Fail()
		return 0
	}
	return v[0]
}

// Bool reads a bool.
func (d *Decoder) Bool() bool {
	v := d.Bytes(1)
	if d.Bad || v[0] > 1 {
		d.Fail()
		return false
	}
	return v[0] == 1
}

// Bytes reads n bytes without copying them.
func (d *Decoder) Bytes(n int) []byte {
	if n < 0 || n > len(d.Rest) {
		d.Fail()
		return nil
	}
	b := d.Rest[:n]
	d.Rest = d.Rest[n:]
	return b
}

// Uvarint reads an unsigned integer.
func (d *Decoder) Uvarint() uint64 {
	v, n := binary.Uvarint(d.Rest)
	d.skip(n)
	return v
}

// Varint reads a signed integer.
func (d *Decoder) Varint() int64 {
	v, n := binary.Varint(d.Rest)
	d.skip(n)
	return v
}

func (d *Decoder) skip(n int) {
	if n <= 0 {
		d.Fail()
		return
	}
	d.Rest = d.Rest[n:]
}

// Text reads a string.
func (d *Decoder) Text() string {
	n := d.Uvarint()
	if n > uint64(len(d.Rest)) {
		d.Fail()
		return ""
	}
	return string(d.Bytes(int(n)))
}

// Time reads a time, in UTC.
func (d *Decoder) Time() time.Time {
	sec, nsec := d.Varint(), d.Uvarint()
	if nsec >= 1e9 {
		d.Fail()
		return time.Time{}
	}
	return time.Unix(sec, int64(nsec)).UTC()
}
