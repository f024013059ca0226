package store

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
)

// tree validates the pages of one bucket, for one transaction, by reading the file directly. It
// reads only the pages that bbolt is about to visit, and each branch page once. Its methods panic
// on a corrupt page and must run under guard.
//
// A branch page that points to an ancestor sends bbolt into infinite recursion, and a stack
// overflow cannot be recovered. One that points to any other wrong page hides rows. bbolt's
// Tx.Check does not help: it recurses the same way, on a goroutine that guard does not cover.
type tree struct {
	file     io.ReaderAt
	reads    *atomic.Int64 // counts the pages read from file
	pageSize int
	root     uint64 // 0 if the bucket is stored inline in its parent's page

	branches map[uint64]treePage
	leaf     treePage // the leaf that was read last, without its overflow pages
	leafID   uint64
	buffers  []*pageBuffer
}

// pageBuffer has the usual size of a page.
type pageBuffer [4 << 10]byte

// pageBuffers keeps a lookup from allocating a page for each level of the tree.
var pageBuffers = sync.Pool{New: func() any { return new(pageBuffer) }}

// release ends the use of t and its pages.
func (t *tree) release() {
	for _, b := range t.buffers {
		pageBuffers.Put(b)
	}
}

const (
	maxDepth = 32      // enough for 2^31 objects with 4 KiB pages and keys of maxName bytes
	maxPages = 1 << 10 // limits the pages that one branch node spans, including overflow
)

// treeStep is a branch page on the path to a leaf, and the child that the path takes.
type treeStep struct {
	page     treePage
	index    int
	from, to []byte // the range of the page's keys; a nil to is unbounded
}

// childRange returns the range of the keys under the step's child.
func (s *treeStep) childRange() (from, to []byte) {
	from, to = s.from, s.to
	if s.index > 0 {
		from = s.page.key(s.index)
	}
	if s.index+1 < s.page.count() {
		to = s.page.key(s.index + 1)
	}
	return from, to
}

// search validates the pages that a lookup of key visits below the end of path, which is empty for
// the root. It returns the whole path and the number of rows in the leaf.
func (t *tree) search(path []treeStep, key []byte) (_ []treeStep, rows int) {
	if t.root == 0 {
		return path, 0
	}
	for len(path) <= maxDepth {
		id, step := t.root, treeStep{}
		if len(path) > 0 {
			parent := &path[len(path)-1]
			id = parent.page.child(parent.index)
			step.from, step.to = parent.childRange()
		}
		step.page = t.page(id)
		if !step.page.isWithin(step.from, step.to) {
			break
		}
		if !step.page.isBranch() {
			return path, step.page.count()
		}
		if key != nil {
			step.index = step.page.search(key)
		}
		path = append(path, step)
	}
	panic(errTree)
}

// nextLeaf is like search for the leaf that follows the one at path. The path is empty at the end.
func (t *tree) nextLeaf(path []treeStep) (_ []treeStep, rows int) {
	for ; len(path) > 0; path = path[:len(path)-1] {
		if last := &path[len(path)-1]; last.index+1 < last.page.count() {
			last.index++
			return t.search(path, nil)
		}
	}
	return path, 0
}

// isAfterFirst reports whether a cursor at key can step back without leaving the leaf of the last search.
func (t *tree) isAfterFirst(key []byte) bool {
	if t.root == 0 {
		return true
	}
	return t.leaf.count() > 0 && t.leaf.key(0) != nil && bytes.Compare(t.leaf.key(0), key) < 0
}

// page returns a page. Unless it is a branch, it is valid only until the next call.
func (t *tree) page(id uint64) treePage {
	if p := t.branches[id]; p != nil {
		return p
	}
	if id == t.leafID && id != 0 {
		return t.leaf
	}
	p := t.read(t.leaf, id, 1)
	if !p.isBranch() {
		t.leaf, t.leafID = p, id
		return p
	}
	if p.overflow() > 0 {
		p = t.read(p, id, p.overflow()+1)
	}
	if p.count() == 0 || pageHeaderSize+elementSize*p.count() > len(p) {
		panic(errTree)
	}
	if t.branches == nil {
		t.branches = make(map[uint64]treePage)
	}
	t.branches[id], t.leaf, t.leafID = p, nil, 0 // p may use the leaf's memory
	return p
}

func (t *tree) read(buf treePage, id, pages uint64) treePage {
	if id > 1<<40 || pages > maxPages {
		panic(errTree)
	}
	size := t.pageSize * int(pages)
	if buf == nil {
		b := pageBuffers.Get().(*pageBuffer) //nolint:errcheck // the pool has one type
		buf, t.buffers = b[:], append(t.buffers, b)
	}
	buf = slices.Grow(buf[:0], size)[:size]
	t.reads.Add(1)
	if _, err := t.file.ReadAt(buf, int64(id)*int64(t.pageSize)); err != nil {
		panic(err)
	}
	return buf
}

// treePage is a page in the little-endian layout of bbolt's internal/common/page.go:
//
//	header:         id(8) flags(2) count(2) overflow(4)
//	branch element: key offset from this element(4) key size(4) child(8)
//	leaf element:   flags(4) key offset from this element(4) key size(4) value size(4)
type treePage []byte

const (
	pageHeaderSize = 16
	elementSize    = 16
	branchFlag     = 1
)

func (p treePage) isBranch() bool { return binary.LittleEndian.Uint16(p[8:])&branchFlag != 0 }

func (p treePage) count() int { return int(binary.LittleEndian.Uint16(p[10:])) }

func (p treePage) overflow() uint64 { return uint64(binary.LittleEndian.Uint32(p[12:])) }

func (p treePage) element(i int) []byte { return p[pageHeaderSize+elementSize*i:] }

func (p treePage) child(i int) uint64 { return binary.LittleEndian.Uint64(p.element(i)[8:]) }

// key returns the key of element i, or nil if it lies outside p.
func (p treePage) key(i int) []byte {
	e := p.element(i)
	location := e
	if !p.isBranch() {
		location = e[4:]
	}
	from := uint64(binary.LittleEndian.Uint32(location))
	to := from + uint64(binary.LittleEndian.Uint32(location[4:]))
	if to > uint64(len(e)) {
		return nil
	}
	return e[from:to]
}

// isWithin reports whether the page can belong to the key range [from, to). One of its first two
// keys suffices, because a corrupt key may cost only its row. A leaf passes if they are not in p.
func (p treePage) isWithin(from, to []byte) bool {
	for i := range min(2, p.count()) {
		key := p.key(i)
		unreadLeafKey := key == nil && !p.isBranch()
		inRange := key != nil && bytes.Compare(key, from) >= 0 && (to == nil || bytes.Compare(key, to) < 0)
		if unreadLeafKey || inRange {
			return true
		}
	}
	return p.count() == 0
}

// search returns the index of the child in which bbolt would look for key.
func (p treePage) search(key []byte) int {
	i := sort.Search(p.count(), func(i int) bool { return bytes.Compare(p.key(i), key) >= 0 })
	if i > 0 && (i == p.count() || !bytes.Equal(p.key(i), key)) {
		i--
	}
	return i
}
