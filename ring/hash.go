package ring

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
)

// seed is the hash seed: the bytes of "ringmod", then the algorithm number. It must never change,
// because every key and partition would move, and no stored object could be found.
const seed = 0x72696e676d6f6401

// Prefixes of the hash inputs, so that inputs hashed for different purposes are never equal.
const (
	domainVersion    = "\x01"
	domainModule     = "\x02"
	domainSumdb      = "\x03"
	domainNode       = 0x10
	domainRegion     = 0x11
	domainSpec       = 0x20
	domainMembership = 0x21
)

// hasher implements consistent.Hasher with the function H of the package comment.
type hasher struct{}

func (hasher) Sum64(b []byte) uint64 {
	d := newDigest()
	_, _ = d.Write(b)
	return d.Sum64()
}

func newDigest() xxhash.Digest {
	var d xxhash.Digest
	d.ResetWithSeed(seed)
	return d
}

// hashStrings hashes the concatenation of parts, as hasher would, without allocating.
func hashStrings(parts ...string) uint64 {
	d := newDigest()
	for _, part := range parts {
		_, _ = d.WriteString(part)
	}
	return d.Sum64()
}

// hashScore returns the rendezvous hash (h in the package comment) of p and a member or region.
func hashScore(domain byte, p Partition, name string) uint64 {
	d := newDigest()
	_, _ = d.Write([]byte{domain, byte(p >> 8), byte(p)})
	_, _ = d.WriteString(name)
	return d.Sum64()
}

// appendString appends s with a length prefix, so that a list of strings encodes unambiguously.
func appendString(b []byte, s string) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(s)))
	return append(b, s...)
}
