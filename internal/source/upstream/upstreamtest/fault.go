package upstreamtest

import (
	"bytes"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"time"
)

// Fault describes how the server misbehaves for matching requests. Its fields can be combined, and
// those with zero values have no effect.
type Fault struct {
	// Before the response header.
	DelayHeader time.Duration   // wait this long, or until Release
	Block       <-chan struct{} // wait until this channel is closed, or until Release
	Drop        bool            // after any wait, reset the connection without responding

	// Changes to the response.
	Status      int         // replaces the status; if zero, the normal status is kept, or 200 is used if Body is set
	Body        string      // replaces the body; defaults to the status text if Status is set
	ContentType string      // replaces the Content-Type; defaults to "text/plain; charset=utf-8" if Status or Body is set
	Header      http.Header // overrides response headers; a key with no values deletes that header
	NoRange     bool        // ignore Range and If-Range, and always send the whole file
	NoETag      bool        // omit ETag and Last-Modified, and ignore conditional headers
	Corrupt     func([]byte) []byte

	// How the body ends.
	CutAfter    int64 // if positive, close the connection after this many bytes
	StallAfter  int64 // if positive, pause after this many bytes until Release
	WrongLength bool  // declare a Content-Length that is one byte too large
	Chunked     bool  // omit Content-Length
	Endless     bool  // omit Content-Length, and send zeros forever after the body

	Times int // if positive, apply only to this many matching requests
}

type fault struct {
	Fault

	match     string
	remaining int
}

// Fault applies f to requests whose decoded path contains match; "" matches all. If several faults
// match, only the first one added that has not reached its Times limit applies.
func (s *Server) Fault(match string, f Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults = append(s.faults, &fault{Fault: f, match: match, remaining: f.Times})
}

// Heal removes all faults and calls Release.
func (s *Server) Heal() {
	s.mu.Lock()
	s.faults = nil
	s.mu.Unlock()
	s.Release()
}

// Release unblocks all requests that a Fault is currently delaying: pending headers are sent, and
// stalled bodies are completed.
func (s *Server) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.released)
	s.released = make(chan struct{})
}

// takeFault returns the fault for path, or nil, and counts one use of it. s.mu must be held.
func (s *Server) takeFault(path string) *fault {
	for _, f := range s.faults {
		if !strings.Contains(path, f.match) || f.Times > 0 && f.remaining == 0 {
			continue
		}
		f.remaining--
		return f
	}
	return nil
}

// serve responds to r with f applied. The argument regular produces the fault-free response.
func (f *fault) serve(w http.ResponseWriter, r *http.Request, released <-chan struct{}, regular http.HandlerFunc) {
	if f.DelayHeader > 0 || f.Block != nil {
		f.wait(r, released)
	}
	if f.Drop {
		reset(w)
		return
	}
	status, header, body := f.response(r, regular)
	maps.Copy(w.Header(), header)
	switch {
	case f.Endless || f.Chunked || status == http.StatusNotModified || status == http.StatusNoContent:
		w.Header().Del("Content-Length")
	case f.WrongLength:
		w.Header().Set("Content-Length", strconv.Itoa(len(body)+1))
	default:
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	}
	maps.Copy(w.Header(), f.Header)
	w.WriteHeader(status)
	f.writeBody(w, r, body, released)
}

func (f *fault) wait(r *http.Request, released <-chan struct{}) {
	var timer <-chan time.Time
	if f.DelayHeader > 0 {
		timer = time.After(f.DelayHeader)
	}
	select {
	case <-timer:
	case <-f.Block:
	case <-released:
	case <-r.Context().Done():
	}
}

func (f *fault) response(r *http.Request, regular http.HandlerFunc) (status int, header http.Header, body []byte) {
	if f.Status != 0 || f.Body != "" {
		status, header, body = f.Status, http.Header{}, []byte(f.Body)
		if status == 0 {
			status = http.StatusOK
		} else if f.Body == "" {
			body = []byte(http.StatusText(status) + "\n")
		}
		header.Set("Content-Type", "text/plain; charset=utf-8")
	} else {
		r = r.Clone(r.Context())
		if f.NoRange {
			r.Header.Del("Range")
			r.Header.Del("If-Range")
		}
		if f.NoETag {
			for _, key := range []string{"If-None-Match", "If-Modified-Since", "If-Range"} {
				r.Header.Del(key)
			}
		}
		rec := httptest.NewRecorder()
		regular(rec, r)
		status, header, body = rec.Code, rec.Header(), rec.Body.Bytes()
	}
	if f.NoETag {
		header.Del("ETag")
		header.Del("Last-Modified")
	}
	if f.ContentType != "" {
		header.Set("Content-Type", f.ContentType)
	}
	if f.Corrupt != nil {
		body = f.Corrupt(bytes.Clone(body))
	}
	return status, header, body
}

func (f *fault) writeBody(w http.ResponseWriter, r *http.Request, body []byte, released <-chan struct{}) {
	flush := http.NewResponseController(w).Flush
	if n := f.CutAfter; n > 0 && n < int64(len(body)) {
		_, _ = w.Write(body[:n])
		_ = flush()
		panic(http.ErrAbortHandler)
	}
	if n := f.StallAfter; n > 0 && n < int64(len(body)) {
		_, _ = w.Write(body[:n])
		_ = flush()
		body = body[n:]
		select {
		case <-released:
		case <-r.Context().Done():
			return
		}
	}
	_, _ = w.Write(body)
	if f.Chunked || f.Endless {
		_ = flush()
	}
	zeros := make([]byte, 64<<10)
	for f.Endless {
		if _, err := w.Write(zeros); err != nil {
			return
		}
	}
}

// reset closes the connection so that the client sees a reset.
func reset(w http.ResponseWriter) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil { // HTTP/2 connections cannot be hijacked
		panic(http.ErrAbortHandler)
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	_ = conn.Close()
}
