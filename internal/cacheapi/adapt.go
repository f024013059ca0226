package cacheapi

import (
	"errors"
	"io"
)

// These functions find the optional methods of an Object's Body.

// Seekable returns a body that is complete and verified.
func Seekable(body io.Reader) (io.ReadSeekCloser, bool) {
	s, ok := body.(io.ReadSeekCloser)
	return s, ok
}

// RandomAccess returns a body that is a file or in memory.
func RandomAccess(body io.Reader) (io.ReaderAt, bool) {
	r, ok := body.(io.ReaderAt)
	return r, ok
}

// SeekingReader gives one goroutine random access to a seekable body.
type SeekingReader struct{ io.ReadSeeker }

// ReadAt implements io.ReaderAt.
func (r SeekingReader) ReadAt(p []byte, offset int64) (int, error) {
	if _, err := r.Seek(offset, io.SeekStart); err != nil {
		return 0, err
	}
	n, err := io.ReadFull(r, p)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = io.EOF
	}
	return n, err
}

// Buffered returns a body that needs no buffer to be copied.
func Buffered(body io.Reader) (io.WriterTo, bool) {
	w, ok := body.(io.WriterTo)
	return w, ok
}

// Proof returns H1 and Verified. For a fill, they are valid only after Body has been read to the end.
func (o *Object) Proof() (h1 string, verified bool) {
	if body, ok := o.Body.(interface{ Proof() (string, bool) }); ok {
		return body.Proof()
	}
	return o.H1, o.Verified
}
