package store

import (
	"bytes"
	"context"
	"iter"
)

// scanPage is how many values a scan reads in one transaction.
const scanPage = 2048

// rowDecoder decodes an index value. payload is valid only during the call, and is nil for a
// corrupt value. Rows for which it returns an error are skipped.
type rowDecoder[T any] func(s *snapshot, name string, payload []byte) (T, error)

// scan yields pages of the decoded values whose names start with prefix, in byte order of the
// names. No transaction is open while the caller handles a page. The sequence ends after an error.
func scan[T any](ctx context.Context, ix *index, bucket, prefix string, read rowDecoder[T]) iter.Seq2[[]T, error] {
	return func(yield func([]T, error) bool) {
		for next, more := prefix, true; more; more = next != "" {
			if ctx.Err() != nil {
				yield(nil, context.Cause(ctx))
				return
			}
			var page []T
			var err error
			page, next, err = readPage(ix, bucket, prefix, next, scanPage, read)
			if !yield(page, err) || err != nil {
				return
			}
		}
	}
}

// readPage decodes up to limit rows, starting at from. next is where to continue, or "" at the end.
func readPage[T any](ix *index, bucket, prefix, from string, limit int, read rowDecoder[T]) (page []T, next string, err error) {
	err = ix.view(func(s *snapshot) error {
		page, next = pageOf(s, bucket, prefix, from, limit, read)
		return nil
	})
	return page, next, err
}

// pageOf is readPage within a transaction.
func pageOf[T any](s *snapshot, bucket, prefix, from string, limit int, read rowDecoder[T]) (page []T, next string) {
	if !s.has(bucket) {
		return nil, ""
	}
	c := s.cursor(bucket)
	k, v := c.seek([]byte(from))
	for n := 0; k != nil && bytes.HasPrefix(k, []byte(prefix)); k, v = c.next() {
		name := string(k)
		if n++; n > limit {
			return page, name
		}
		if value, err := read(s, name, s.payload(bucket, name, v)); err == nil {
			page = append(page, value)
		}
	}
	return page, ""
}

func valueOnly[T any](decode func(name string, payload []byte) (T, error)) rowDecoder[T] {
	return func(_ *snapshot, name string, payload []byte) (T, error) { return decode(name, payload) }
}
