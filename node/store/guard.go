package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"sort"
)

// brokenError means that the index file is corrupt and must be replaced.
type brokenError struct{ cause any }

func (e *brokenError) Error() string { return fmt.Sprintf("index is corrupt: %v", e.cause) }

var errTree = errors.New("invalid B-tree page")

// guard runs fn, which uses bbolt, and converts panics and memory faults to a *brokenError. bbolt
// trusts its memory-mapped file, so a corrupt file can cause either. fn must not call unrelated
// code, whose panics would be mistaken for corruption.
func guard(fn func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = &brokenError{cause}
		}
	}()
	return fn()
}

// tree validates the branch pages of one bucket by reading the file directly. Its methods panic on
// a corrupt page and must run under guard.
//
// A branch page that points to an ancestor sends bbolt into infinite recursion, and a stack
// overflow cannot be recovered, so each path is checked here before bbolt follows it. bbolt's
// Tx.Check does not help: it recurses the same way, on a goroutine that guard does not cover.
//
// The page layout (bbolt's internal/common/page.go) is little endian:
//
//	header:            id(8) flags(2) count(2) overflow(4)
//	each branch child: key offset from this element(4) key size(4) child(8)
type tree struct {
	file     io.ReaderAt
	pageSize int
	root     uint64 // 0 if the bucket is stored inline in its parent's page
	buf      []byte // holds the page that was read last
}

const (
	pageHeaderSize    = 16
	branchFlag        = 1
	branchElementSize = 16
	maxDepth          = 32      // enough for 2^31 objects with 4 KiB pages and keys of maxName bytes
	maxPages          = 1 << 10 // limits the pages that one branch node spans, including overflow
)

// checkPath panics if a search for key would not terminate.
func (t *tree) checkPath(key []byte) {
	for id, depth := t.root, 0; id != 0; depth++ {
		p := t.branch(id)
		if p == nil {
			return
		}
		if depth == maxDepth {
			panic(errTree)
		}
		id = p.child(p.search(key))
	}
}

// check panics if a cursor that moves within the given key range could reach a page twice or exceed
// maxDepth. A nil key leaves that end unbounded. check reads only the branch pages (about 1% of the
// pages in the range) and one leaf.
func (t *tree) check(from, to []byte) {
	if t.root == 0 {
		return
	}
	seen := map[uint64]bool{t.root: true}
	level := []uint64{t.root}
	for depth := 0; len(level) > 0; depth++ {
		var next []uint64
		for _, id := range level {
			p := t.branch(id)
			if p == nil {
				break // all leaves are at the same depth
			}
			first, last := p.span(from, to)
			for i := first; i <= last; i++ {
				if seen[p.child(i)] || depth == maxDepth {
					panic(errTree)
				}
				seen[p.child(i)] = true
				next = append(next, p.child(i))
			}
		}
		level = next
	}
}

// branch returns a branch page, which is valid until the next read, or nil for other page types.
func (t *tree) branch(id uint64) branchPage {
	p := t.read(id, 1)
	if binary.LittleEndian.Uint16(p[8:])&branchFlag == 0 {
		return nil
	}
	if overflow := binary.LittleEndian.Uint32(p[12:]); overflow > 0 {
		p = t.read(id, uint64(overflow)+1)
	}
	if p.count() == 0 || pageHeaderSize+branchElementSize*p.count() > len(p) {
		panic(errTree)
	}
	return p
}

func (t *tree) read(id, pages uint64) branchPage {
	if id > 1<<40 || pages > maxPages {
		panic(errTree)
	}
	size := t.pageSize * int(pages)
	t.buf = slices.Grow(t.buf[:0], size)
	p := branchPage(t.buf[:size:size])
	if _, err := t.file.ReadAt(p, int64(id)*int64(t.pageSize)); err != nil {
		panic(err)
	}
	return p
}

type branchPage []byte

func (p branchPage) count() int { return int(binary.LittleEndian.Uint16(p[10:])) }

func (p branchPage) element(i int) []byte { return p[pageHeaderSize+branchElementSize*i:] }

func (p branchPage) child(i int) uint64 { return binary.LittleEndian.Uint64(p.element(i)[8:]) }

// key returns the first key under child i, or nil if the key's offset is outside the page.
func (p branchPage) key(i int) []byte {
	e := p.element(i)
	from := uint64(binary.LittleEndian.Uint32(e))
	to := from + uint64(binary.LittleEndian.Uint32(e[4:]))
	if to > uint64(len(e)) {
		return nil
	}
	return e[from:to]
}

// span returns the range of children that a cursor visits between two keys, including one extra
// child at the end, into which the cursor may step.
func (p branchPage) span(from, to []byte) (first, last int) {
	last = p.count() - 1
	if from != nil {
		first = p.search(from)
	}
	if to != nil {
		last = min(last, p.search(to)+1)
	}
	return first, last
}

// search returns the index of the child in which bbolt would look for key.
func (p branchPage) search(key []byte) int {
	i := sort.Search(p.count(), func(i int) bool { return bytes.Compare(p.key(i), key) >= 0 })
	if i > 0 && (i == p.count() || !bytes.Equal(p.key(i), key)) {
		i--
	}
	return i
}
