package baddisk

import (
	"encoding/binary"
	"os"
	"syscall"
)

// The supported opcodes of the FUSE protocol (linux/fuse.h), version 7.31. Requests with any other
// opcode fail with ENOSYS.
const (
	opLookup      = 1
	opForget      = 2
	opGetattr     = 3
	opSetattr     = 4
	opMkdir       = 9
	opUnlink      = 10
	opRmdir       = 11
	opRename      = 12
	opLink        = 13
	opOpen        = 14
	opRead        = 15
	opWrite       = 16
	opStatfs      = 17
	opRelease     = 18
	opFsync       = 20
	opFlush       = 25
	opInit        = 26
	opOpendir     = 27
	opReaddir     = 28
	opReleasedir  = 29
	opFsyncdir    = 30
	opCreate      = 35
	opInterrupt   = 36
	opBatchForget = 42
	opRename2     = 45
)

const (
	headerSize = 40 // size of a request header
	maxWrite   = 128 << 10
	setSize    = 8 // FATTR_SIZE: setattr changes the size
	fhGiven    = 1 // FUSE_GETATTR_FH: getattr has a file handle
	direntSize = 24
	nodeRoot   = 1
	fuseMinor  = 31
)

// request is a FUSE request from the kernel.
type request struct {
	op     uint32
	unique uint64
	node   uint64
	body   []byte
}

func parse(b []byte) request {
	return request{
		op: binary.LittleEndian.Uint32(b[4:]), unique: binary.LittleEndian.Uint64(b[8:]), node: binary.LittleEndian.Uint64(b[16:]),
		body: b[headerSize:],
	}
}

func (r *request) u32(at int) uint32 { return binary.LittleEndian.Uint32(r.body[at:]) }
func (r *request) u64(at int) uint64 { return binary.LittleEndian.Uint64(r.body[at:]) }

// names returns the NUL-terminated strings in r.body, starting at the given offset.
func (r *request) names(at int) (names []string) {
	from := at
	for i := at; i < len(r.body); i++ {
		if r.body[i] == 0 {
			names = append(names, string(r.body[from:i]))
			from = i + 1
		}
	}
	return append(names, "", "") // padding, so that indexes 0 and 1 are always valid
}

// reply is an encoded FUSE reply.
type reply []byte

func (p *reply) u32(values ...uint32) {
	for _, v := range values {
		*p = binary.LittleEndian.AppendUint32(*p, v)
	}
}

func (p *reply) u64(values ...uint64) {
	for _, v := range values {
		*p = binary.LittleEndian.AppendUint64(*p, v)
	}
}

// attr appends the attributes of a file. Callers send a validity period of zero, so that the kernel
// does not cache them.
func (p *reply) attr(info os.FileInfo) {
	st := info.Sys().(*syscall.Stat_t)
	p.u64(st.Ino, uint64(st.Size), uint64(st.Blocks), uint64(st.Atim.Sec), uint64(st.Mtim.Sec), uint64(st.Ctim.Sec))
	p.u32(uint32(st.Atim.Nsec), uint32(st.Mtim.Nsec), uint32(st.Ctim.Nsec), st.Mode, uint32(st.Nlink), st.Uid, st.Gid, 0, 4096, 0)
}

func (p *reply) entry(node uint64, info os.FileInfo) {
	p.u64(node, 0, 0, 0)
	p.u32(0, 0)
	p.attr(info)
}

func (p *reply) opened(handle uint64) {
	p.u64(handle)
	p.u32(0, 0)
}
