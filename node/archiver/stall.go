package archiver

import (
	"context"
	"io"
	"io/fs"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

// stallReader fails a Read that gets no data for stallTimeout. It reads ahead on its own goroutine,
// because a read from a hung network file system cannot be interrupted.
type stallReader struct {
	free, full chan []byte
	closed     chan struct{} // closed by Close
	cancel     func()
	err        error  // the final error; valid once the channel named full is closed
	buf, rest  []byte // the current buffer and its unread part
}

const (
	readaheadBuffers    = 4
	readaheadBufferSize = 128 << 10
)

func newStallReader(body io.ReadCloser, cancel context.CancelFunc) *stallReader {
	s := &stallReader{free: make(chan []byte, readaheadBuffers), full: make(chan []byte, readaheadBuffers), closed: make(chan struct{})}
	s.cancel = sync.OnceFunc(func() { close(s.closed); cancel() })
	for range readaheadBuffers {
		s.free <- make([]byte, readaheadBufferSize)
	}
	go s.pump(body)
	return s
}

func (s *stallReader) pump(body io.ReadCloser) {
	defer body.Close()
	defer close(s.full)
	for {
		select {
		case buf := <-s.free:
			n, err := body.Read(buf[:readaheadBufferSize])
			s.full <- buf[:n] // never blocks: the channel has room for all buffers
			if err != nil {
				s.err = err
				return
			}
		case <-s.closed:
			s.err = fs.ErrClosed
			return
		}
	}
}

func (s *stallReader) Read(p []byte) (int, error) {
	for len(s.rest) == 0 {
		if s.buf != nil {
			s.free <- s.buf
			s.buf = nil
		}
		timer := time.NewTimer(stallTimeout)
		select {
		case buf, ok := <-s.full:
			timer.Stop()
			if !ok {
				return 0, s.err
			}
			s.buf, s.rest = buf, buf
		case <-timer.C:
			return 0, &cacheapi.Error{Reason: cacheapi.Slow, Source: "archive", Text: errSlow.Error(), Err: errSlow}
		}
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

func (s *stallReader) Close() error {
	s.cancel()
	return nil
}
