package archiver

import (
	"context"
	"io"
	"io/fs"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
)

// steady reads on a goroutine of its own, so that a reader is told when an archive hangs: a
// folder of another machine cannot be interrupted.
type steady struct {
	free, full chan []byte
	ended      chan struct{} // by Close
	cancel     func()
	err        error  // why there is no more in full, once that is closed
	buf, rest  []byte // what is being read
}

const (
	steadyBuffers = 4
	steadyBuffer  = 128 << 10
)

func newSteady(body io.ReadCloser, cancel context.CancelFunc) *steady {
	s := &steady{free: make(chan []byte, steadyBuffers), full: make(chan []byte, steadyBuffers), ended: make(chan struct{})}
	s.cancel = sync.OnceFunc(func() { close(s.ended); cancel() })
	for range steadyBuffers {
		s.free <- make([]byte, steadyBuffer)
	}
	go s.pump(body)
	return s
}

func (s *steady) pump(body io.ReadCloser) {
	defer body.Close()
	defer close(s.full)
	for {
		select {
		case buf := <-s.free:
			n, err := body.Read(buf[:steadyBuffer])
			s.full <- buf[:n] // there are no more buffers than that has room for
			if err != nil {
				s.err = err
				return
			}
		case <-s.ended:
			s.err = fs.ErrClosed
			return
		}
	}
}

func (s *steady) Read(p []byte) (int, error) {
	for len(s.rest) == 0 {
		if s.buf != nil {
			s.free <- s.buf
			s.buf = nil
		}
		timer := time.NewTimer(stalled)
		select {
		case some, more := <-s.full:
			timer.Stop()
			if !more {
				return 0, s.err
			}
			s.buf, s.rest = some, some
		case <-timer.C:
			return 0, &cache.Error{Reason: cache.Slow, Source: "archive", Text: errSlow.Error(), Err: errSlow}
		}
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

func (s *steady) Close() error {
	s.cancel()
	return nil
}
