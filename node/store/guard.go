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

// brokenError says that the index cannot be used any more.
type brokenError struct{ cause any }

func (e *brokenError) Error() string { return fmt.Sprintf("index is corrupt: %v", e.cause) }

var errTree = errors.New("invalid B-tree page")

// guard runs fn, which uses bbolt. bbolt trusts its file, which is mapped into
// memory: with a damaged one it panics or makes the program fault. Both come
// back as a *brokenError. fn must not call foreign code, whose panics would be
// swallowed.
func guard(fn func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = &brokenError{cause}
		}
	}()
	return fn()
}

// tree reads the branch pages of one bucket past bbolt, below guard: it panics where one is
// damaged. A branch page that points at one above it sends bbolt into an endless recursion, and Go
// ends a process that is out of stack; so the way down is walked here first. bbolt's own Tx.Check
// runs into the same recursion, on a goroutine that guard does not reach.
//
// Page (bbolt's internal/common/page.go), little endian:
//
//	id(8) flags(2) count(2) overflow(4), then for a branch page per child
//	key offset from here(4) key size(4) child(8)
type tree struct {
	file     io.ReaderAt
	pageSize int
	root     uint64 // 0 where the bucket is stored in its parent's page
	buf      []byte // holds the page that was read last
}

const (
	pageHeaderSize    = 16
	branchFlag        = 1
	branchElementSize = 16
	maxDepth          = 32      // 4 KiB pages with keys of maxName bytes reach 2^31 objects
	maxPages          = 1 << 10 // that one branch page spans
)

// checkPath panics unless the search for key ends.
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

// check panics unless a walk that begins at key from and ends behind key to ends: no
// branch page is the child of more than its parent. nil is either end. It reads the branch
// pages in between, about one page in a hundred.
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
				break // the leaves of a tree are all at one level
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

// branch reads a branch page, which is valid until the next read. A page of another kind is nil.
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

// key returns the first key below child i, nil where it lies outside the page.
func (p branchPage) key(i int) []byte {
	e := p.element(i)
	from := uint64(binary.LittleEndian.Uint32(e))
	to := from + uint64(binary.LittleEndian.Uint32(e[4:]))
	if to > uint64(len(e)) {
		return nil
	}
	return e[from:to]
}

// span returns the children that a walk between two keys comes by; it may look at the
// one behind the last.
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

// search returns the child that bbolt looks for key in.
func (p branchPage) search(key []byte) int {
	i := sort.Search(p.count(), func(i int) bool { return bytes.Compare(p.key(i), key) >= 0 })
	if i > 0 && (i == p.count() || !bytes.Equal(p.key(i), key)) {
		i--
	}
	return i
}
