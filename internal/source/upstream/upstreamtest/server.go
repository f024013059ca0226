// Package upstreamtest provides a fake module proxy and checksum database with fault injection.
//
// A Server listens on a loopback port and implements the GOPROXY protocol for the modules added to
// it, with strong ETags, ranges and conditional requests. It serves a real checksum database for
// those modules under /sumdb/<name>/, so the go command can use it. Requests are recorded before
// they are handled, so counts are exact. A Fault changes responses, and Broken lists servers that
// fail below the HTTP layer.
//
// Zips are built on first use with golang.org/x/mod/zip and are reproducible.
package upstreamtest

import (
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb"
	"golang.org/x/mod/sumdb/note"
)

// sumdbName is the name of every Server's checksum database. Each Server has its own key.
const sumdbName = "sum.upstream.test"

// Server is a fake upstream. It also implements http.Handler, for tests that serve it on another
// listener or under a path prefix.
type Server struct {
	URL string // base URL, without a trailing slash

	t        testing.TB
	signer   string
	verifier string

	mu        sync.Mutex
	modules   map[module.Version]*entry
	queries   map[string]string // maps <path>@<query> to a version
	requests  []string
	faults    []*fault
	released  chan struct{} // closed by Release
	falsified map[module.Version]falseHashes
	recorded  map[module.Version]bool // versions already in the checksum database
	sumdbOff  bool
	sumdb     http.Handler
}

// New starts a Server that serves mods on a loopback port. It stops when the test ends.
func New(t testing.TB, mods ...Module) *Server {
	t.Helper()
	s := NewUnstarted(t, mods...)
	srv := httptest.NewServer(s)
	s.URL = srv.URL
	t.Cleanup(func() { s.stop(srv) })
	return s
}

// NewTLS is like New, but serves HTTPS with HTTP/2. The returned client trusts the server's
// self-signed certificate.
func NewTLS(t testing.TB, mods ...Module) (*Server, *http.Client) {
	t.Helper()
	s := NewUnstarted(t, mods...)
	srv := httptest.NewUnstartedServer(s)
	srv.EnableHTTP2 = true
	srv.StartTLS()
	s.URL = srv.URL
	t.Cleanup(func() { s.stop(srv) })
	return s, srv.Client()
}

// NewUnstarted returns a Server without a listener, to be used as a handler.
func NewUnstarted(t testing.TB, mods ...Module) *Server {
	t.Helper()
	signer, verifier, err := note.GenerateKey(rand.Reader, sumdbName)
	if err != nil {
		t.Fatalf("generating a checksum database key: %v", err)
	}
	s := &Server{
		t:         t,
		signer:    signer,
		verifier:  verifier,
		modules:   make(map[module.Version]*entry),
		queries:   make(map[string]string),
		released:  make(chan struct{}),
		falsified: make(map[module.Version]falseHashes),
		recorded:  make(map[module.Version]bool),
	}
	s.sumdb = sumdb.NewServer(sumdb.NewTestServer(signer, s.gosum))
	s.Add(mods...)
	return s
}

func (s *Server) stop(srv *httptest.Server) {
	s.Release()
	srv.CloseClientConnections()
	srv.Close()
}

// Requests returns the method and decoded path of each request since the last Reset, in order of
// arrival, for example "GET /example.com/a/@v/list".
func (s *Server) Requests() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]string(nil), s.requests...)
}

// Count returns how many requests since the last Reset had a path that ends with pathSuffix.
func (s *Server) Count(pathSuffix string) int {
	n := 0
	for _, request := range s.Requests() {
		if strings.HasSuffix(request, pathSuffix) {
			n++
		}
	}
	return n
}

// Reset clears the recorded requests. Modules and faults are unaffected.
func (s *Server) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests = nil
}

// ServeHTTP records the request and responds to it, applying any matching fault.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	s.requests = append(s.requests, r.Method+" "+r.URL.Path)
	f, released := s.takeFault(r.URL.Path), s.released
	s.mu.Unlock()
	if f == nil {
		s.serve(w, r)
		return
	}
	f.serve(w, r, released, s.serve)
}

// serve responds without applying faults.
func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
		return
	}
	if rest, ok := strings.CutPrefix(r.URL.Path, "/direct/"+sumdbName); ok {
		s.serveSumdb(w, r, rest)
		return
	}
	if rest, ok := strings.CutPrefix(r.URL.Path, "/sumdb/"); ok {
		s.serveProxiedSumdb(w, r, rest)
		return
	}
	s.serveModule(w, r)
}
