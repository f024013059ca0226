package main

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/target"
)

// remoteRate is the default transfer rate of each response from a remote, in bytes per second.
const remoteRate = 25e6

// remote simulates a distant module proxy. It serves a mirror with added latency and a limited
// rate, and counts requests.
type remote struct {
	*httptest.Server
	mirror       *mirror
	generatedDir string // optional directory of generated modules
	delay        time.Duration
	rate         float64 // bytes per second for each response; if 0, remoteRate
	// latest, if set, has the only listed version of each module. Real lists would change the work with each new release.
	latest map[string]string

	instant atomic.Bool // if set, responses skip the delay

	mu     sync.Mutex
	tally  tally
	seen   map[string]bool
	active int
	late   time.Duration // total time by which responses started later than the configured delay
	last   time.Time     // when the last response ended
	err    error         // first error in serving a request
}

// tally counts the requests to a remote.
type tally struct {
	requests, repeated int   // requests for module files, and how many of them repeated an earlier path
	bytes              int64 // bytes of module files sent
	sumdb              int   // requests for the checksum database
}

func isSumDB(path string) bool { return strings.HasPrefix(path, "/sumdb/") }

func newRemote(m *mirror, delay time.Duration) *remote {
	u := &remote{mirror: m, delay: delay, seen: map[string]bool{}}
	u.Server = httptest.NewServer(u)
	return u
}

// ServeHTTP serves a file from the mirror after u.delay. The time spent opening the file counts as
// part of that delay.
func (u *remote) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	due := time.Now().Add(u.delay)
	u.begin(r.URL.Path)
	p := &paced{ResponseWriter: w, rate: u.rate}
	body, status, err := u.open(r)
	late := max(0, time.Since(due))
	defer func() { u.end(r.URL.Path, p.sent, late) }()
	if err != nil {
		u.fail(r.Context(), err)
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer body.Close()
	if !u.instant.Load() {
		time.Sleep(time.Until(due))
	}
	p.start = time.Now()
	if status != http.StatusOK {
		w.WriteHeader(status)
		io.Copy(p, body) //nolint:errcheck // a write error means that the client has disconnected
		return
	}
	http.ServeContent(p, r, "", time.Time{}, body)
}

func (u *remote) open(r *http.Request) (io.ReadSeekCloser, int, error) {
	if strings.HasPrefix(r.URL.Path, "/bench.example/") || strings.HasPrefix(r.URL.Path, "/"+egress.PublicProbe+"/") { // generated modules and ringmod's probe requests must not go to the mirror
		if f, err := os.OpenInRoot(u.generatedDir, strings.TrimPrefix(r.URL.Path, "/")); err == nil {
			return f, http.StatusOK, nil
		}
		return memBody{strings.NewReader("not found: the bench knows no such file")}, http.StatusNotFound, nil
	}
	if t, err := target.Parse(r.URL.Path[1:]); err == nil && u.latest != nil && pkgpath.Possible(t) {
		return u.resolve(r.Context(), t)
	}
	return u.mirror.open(r.Context(), r.URL.Path)
}

// resolve responds to a request for a list, @latest or .info according to u.latest.
func (u *remote) resolve(ctx context.Context, t target.Target) (io.ReadSeekCloser, int, error) {
	switch latest := u.latest[t.Path]; {
	case latest == "":
		return memBody{strings.NewReader("not found: the path is not a module")}, http.StatusNotFound, nil
	case t.Kind != target.List:
		return u.mirror.open(ctx, filePath(module.Version{Path: t.Path, Version: cmp.Or(t.Version, latest)}, ".info"))
	case module.IsPseudoVersion(latest):
		return memBody{strings.NewReader("")}, http.StatusOK, nil
	default:
		return memBody{strings.NewReader(latest + "\n")}, http.StatusOK, nil
	}
}

func (u *remote) begin(path string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.active++
	if isSumDB(path) {
		u.tally.sumdb++
		return
	}
	u.tally.requests++
	if u.seen[path] {
		u.tally.repeated++
	}
	u.seen[path] = true
}

func (u *remote) end(path string, sent int64, late time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.active--
	u.late += late
	if !isSumDB(path) {
		u.tally.bytes += sent
	}
	u.last = time.Now()
}

// fail records the first error, ignoring errors of requests that the client canceled.
func (u *remote) fail(ctx context.Context, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if ctx.Err() == nil && u.err == nil {
		u.err = err
	}
}

// reset clears the counts and the recorded error.
func (u *remote) reset() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.tally, u.seen, u.late, u.err = tally{}, map[string]bool{}, 0, nil
}

// lateness returns the total time, since the last reset, by which responses started later than
// u.delay. The usual cause is downloading missing files into the mirror.
func (u *remote) lateness() time.Duration {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.late
}

// counts returns the counts and the first error since the last reset.
func (u *remote) counts() (tally, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.tally, u.err
}

// idlePeriod is how long a remote must receive no requests before a run is considered over.
const idlePeriod = time.Second

// settled waits until the remote has been idle for idlePeriod, and returns the counts and the first
// error since the last reset.
func (u *remote) settled(ctx context.Context) (tally, error) {
	tick := time.NewTicker(idlePeriod / 10)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return tally{}, ctx.Err()
		case <-tick.C:
		}
		u.mu.Lock()
		got, err, idle := u.tally, u.err, u.active == 0 && time.Since(u.last) > idlePeriod
		u.mu.Unlock()
		if idle {
			return got, err
		}
	}
}

// paced is an http.ResponseWriter that sends the body at a fixed rate.
type paced struct {
	http.ResponseWriter
	rate  float64 // bytes per second; if 0, remoteRate
	start time.Time
	sent  int64
}

// Write implements io.Writer.
func (p *paced) Write(data []byte) (int, error) {
	n, err := p.ResponseWriter.Write(data)
	p.sent += int64(n)
	due := time.Duration(float64(p.sent) / cmp.Or(p.rate, remoteRate) * float64(time.Second))
	if ahead := due - time.Since(p.start); ahead > time.Millisecond {
		time.Sleep(ahead)
	}
	return n, err
}
