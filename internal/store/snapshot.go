package store

import (
	bolt "go.etcd.io/bbolt"

	"github.com/ringmod/ringmod/internal/store/table"
)

// snapshot is a transaction that validates each page before bbolt follows it; see tree.
type snapshot struct {
	file    *indexFile
	tx      *bolt.Tx
	buckets []*openBucket
	rows    int64 // visited so far
}

type openBucket struct {
	name string
	bolt *bolt.Bucket
	tree *tree
	path []treeStep // reused by lookups
}

func (f *indexFile) snapshot(tx *bolt.Tx) *snapshot { return &snapshot{file: f, tx: tx} }

// release ends the use of s.
func (s *snapshot) release() {
	s.file.rowsRead.Add(s.rows)
	for _, b := range s.buckets {
		b.tree.release()
	}
}

// has reports whether a bucket exists. It is false only for a table that has never been written.
func (s *snapshot) has(bucket string) bool { return !isNewTable(s.tx, bucket) }

func (s *snapshot) open(name string) *openBucket {
	for _, b := range s.buckets {
		if b.name == name {
			return b
		}
	}
	b := &openBucket{name: name, bolt: s.tx.Bucket([]byte(name))}
	if b.bolt == nil {
		panic(errTree)
	}
	b.tree = &tree{file: s.file.file, reads: &s.file.pagesRead, pageSize: s.file.bolt.Info().PageSize, root: uint64(b.bolt.Root())}
	s.buckets = append(s.buckets, b)
	return b
}

// bucket returns a bucket in which it is safe to read, write or delete key.
func (s *snapshot) bucket(name, key string) *bolt.Bucket {
	s.rows++
	b := s.open(name)
	b.path, _ = b.tree.search(b.path[:0], []byte(key))
	return b.bolt
}

// get returns a payload, valid only during the transaction, or nil if it is missing or corrupt.
func (s *snapshot) get(bucket, name string) []byte {
	return s.payload(bucket, name, s.bucket(bucket, name).Get([]byte(name)))
}

// write makes changes that are derived from the transaction's other writes.
func (s *snapshot) write(all ...table.Change) error {
	for _, c := range all {
		w := writeOf(c)
		if err := createTables(s.tx, w); err != nil {
			return err
		}
		if err := putOrDelete(s.bucket(w.bucket, w.name), []byte(w.name), w.value); err != nil {
			return err
		}
	}
	return nil
}

// cursor is a bbolt cursor that validates one leaf ahead. The transaction must not have changed its bucket.
type cursor struct {
	rows *int64
	bolt *bolt.Cursor
	tree *tree
	path []treeStep // to the last validated leaf; empty if none follows
	safe int        // the cursor can pass at least this many rows without leaving validated leaves
}

func (s *snapshot) cursor(bucket string) *cursor {
	b := s.open(bucket)
	return &cursor{rows: &s.rows, bolt: b.bolt.Cursor(), tree: b.tree}
}

// seek returns the first row at or after a key, with its sealed value. The key is nil at the end.
func (c *cursor) seek(from []byte) (key, value []byte) {
	c.path, _ = c.tree.search(c.path[:0], from)
	c.safe = 0 // from may follow all rows of its leaf
	c.advance()
	return c.bolt.Seek(from)
}

func (c *cursor) next() (key, value []byte) {
	c.advance()
	return c.bolt.Next()
}

func (c *cursor) advance() {
	for c.safe == 0 && len(c.path) > 0 {
		c.path, c.safe = c.tree.nextLeaf(c.path)
	}
	c.safe--
	*c.rows++
}
