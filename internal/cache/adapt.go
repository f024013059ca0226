package cache

import "io"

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
