package sim

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net/netip"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
)

// upstreamState is how upstream responds to the requests for a module.
type upstreamState uint8

const (
	upstreamOK        upstreamState = iota
	upstreamSlow                    // responds late and sends the body slowly
	upstreamHangs                   // accepts the request and never responds
	upstreamStalls                  // stalls halfway through the body
	upstreamFails                   // responds with 500
	upstreamTruncates               // drops the connection halfway through the body
	upstreamCorrupts                // sends wrong content
	upstreamNotFound                // responds with 404 to every request
)

var upstreamStateNames = [...]string{"ok", "slow", "hang", "stall", "500", "cut", "wrong", "404"}

func (state upstreamState) String() string { return upstreamStateNames[state] }

// Timeouts after which a fetch fails when upstream is unresponsive or unreachable.
const (
	upstreamHeaderTimeout = 20 * time.Second
	upstreamStallTimeout  = 15 * time.Second
	upstreamDialTimeout   = 5 * time.Second
)

// fetch is one request to upstream.
type fetch struct {
	by      string // ID of the fetching member
	boot    int
	region  string // region of the caller that caused the fetch; "" if unknown
	target  target.Target
	start   time.Time
	end     time.Time // zero while in progress
	err     error
	corrupt bool // upstream was sending wrong content
	kept    bool // it is for an outage, and never served as fresh
	holders
}

// holders is a snapshot of the nodes that have an object.
type holders struct {
	since map[string]time.Time // when each node stored the object, by node ID
	lost  int                  // number of copies of this object that nodes have lost so far
}

// failed reports whether f had ended with an error or wrong content by the given time.
func (f *fetch) failed(at time.Time) bool {
	return (f.err != nil || f.corrupt) && !f.end.IsZero() && !f.end.After(at)
}

func (f *fetch) String() string {
	return fmt.Sprintf("%s fetches %s", f.by, f.target)
}

// fakeUpstream is the upstream that all members share. It records their fetches.
type fakeUpstream struct {
	net  *membertest.Network
	host netip.Addr
	catalog

	holders func(t target.Target) holders

	mu      sync.Mutex // guards the following fields
	states  map[int]upstreamState
	faults  []*routeFault // active faults; copied on write, because the journal's snapshots share the slice
	fetches []*fetch
}

func newFakeUpstream(net *membertest.Network, host netip.Addr) *fakeUpstream {
	return &fakeUpstream{net: net, host: host, states: make(map[int]upstreamState)}
}

// setState sets the behavior for module mod, or for all modules if mod is -1.
func (u *fakeUpstream) setState(mod int, state upstreamState) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if mod < 0 {
		clear(u.states)
		for i := range zipSizes {
			u.states[i] = state
		}
		return
	}
	u.states[mod] = state
}

func (u *fakeUpstream) stateOf(mod int) upstreamState {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.states[mod]
}

func (u *fakeUpstream) begin(f *fetch) {
	f.holders = u.holders(f.target)
	u.mu.Lock()
	defer u.mu.Unlock()
	f.start = time.Now()
	u.fetches = append(u.fetches, f)
}

func (u *fakeUpstream) finish(f *fetch, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if f.end.IsZero() {
		f.end, f.err = time.Now(), err
	}
}

// history returns copies of all fetches so far.
func (u *fakeUpstream) history() []fetch {
	u.mu.Lock()
	defer u.mu.Unlock()
	all := make([]fetch, len(u.fetches))
	for i, f := range u.fetches {
		all[i] = *f
	}
	return all
}

// source implements daemon.Upstream for one process, backed by the shared fakeUpstream.
type source struct {
	origin *fakeUpstream
	sumdb  *fakeSumdb
	id     string
	region string
	boot   int
	host   netip.Addr
	dead   <-chan struct{} // closed when the process ends
}

// Offline implements node.Source.
func (s *source) Offline() bool { return false }

// Entries implements daemon.Upstream.
func (s *source) Entries() []string { return []string{"upstream.test"} }

// SourceOf implements daemon.Upstream.
func (s *source) SourceOf(path string) egress.Source {
	if isPrivate(path) {
		return egress.Private
	}
	return egress.Public
}

// IsDirect implements daemon.Upstream.
func (s *source) IsDirect(string) bool { return false }

// Hosts implements daemon.Upstream.
func (s *source) Hosts() []string { return nil }

// FetchListed implements audit.Source. It always fails, because the simulation does not cover
// audits.
func (s *source) FetchListed(context.Context, target.Target, cacheapi.Options) (*upstream.Response, bool, error) {
	return nil, false, upstreamError(cacheapi.Broken, "is not audited")
}

// Refs implements audit.Source.
func (s *source) Refs(context.Context, string, string, cacheapi.Options) (map[string]string, error) {
	return nil, upstreamError(cacheapi.Broken, "is not audited")
}

// Fetch implements node.Source. It returns the same kinds of errors as internal/source/upstream.
func (s *source) Fetch(ctx context.Context, t target.Target, v upstream.Validators, o cacheapi.Options) (*upstream.Response, error) {
	mod, _ := indexOf(t)
	state := s.origin.stateOf(mod)
	f := &fetch{by: s.id, boot: s.boot, region: regionOf(ctx), target: t, corrupt: state == upstreamCorrupts, kept: o.Purpose == purpose.Completion}
	if t.Path != routeProbe {
		s.origin.begin(f)
	}
	resp, err := s.fetch(ctx, t, v, state)
	if err != nil {
		s.origin.finish(f, err)
		return nil, err
	}
	if resp.NotModified {
		s.origin.finish(f, nil)
	}
	body := resp.Body
	resp.Body = &endReader{Reader: body, end: func(err error) { s.origin.finish(f, err) }}
	return resp, nil
}

func (s *source) fetch(ctx context.Context, t target.Target, v upstream.Validators, state upstreamState) (*upstream.Response, error) {
	if err := s.connect(ctx, moduleHost); err != nil {
		return nil, err
	}
	switch state {
	case upstreamSlow:
		if err := s.pause(ctx, 4*time.Second); err != nil {
			return nil, err
		}
	case upstreamHangs:
		return nil, s.failAfter(ctx, upstreamHeaderTimeout, cacheapi.Slow, "does not answer")
	case upstreamFails:
		return nil, upstreamError(cacheapi.Broken, "answered 500")
	}
	data := s.origin.lookup(t)
	if data == nil || state == upstreamNotFound {
		return nil, upstreamError(cacheapi.NotFound, "404")
	}
	return s.respond(ctx, t, v, state, data), nil
}

func (s *source) respond(ctx context.Context, t target.Target, v upstream.Validators, state upstreamState, data []byte) *upstream.Response {
	etag := fmt.Sprintf("%x", sha256.Sum256(data))
	resp := &upstream.Response{Source: "upstream.test", Size: int64(len(data)), Validators: upstream.Validators{ETag: etag}}
	if v.ETag == etag && state != upstreamCorrupts {
		resp.NotModified, resp.Body = true, io.NopCloser(bytes.NewReader(nil))
		return resp
	}
	b := &pacedBody{source: s, ctx: ctx, remaining: data, step: 64 << 10, pause: 10 * time.Millisecond}
	switch state {
	case upstreamSlow:
		b.step, b.pause = max(len(data)/8, 1), time.Second
	case upstreamStalls:
		b.ending, b.remaining = upstreamStalls, data[:len(data)/2]
	case upstreamTruncates:
		b.ending, b.remaining = upstreamTruncates, data[:len(data)/2]
	case upstreamCorrupts:
		b.remaining = corruptContent(t, data)
		resp.Size = int64(len(b.remaining))
	}
	resp.Body = io.NopCloser(b)
	return resp
}

// corruptContent returns what a faulty upstream sends in place of data. For the .zip and .mod files
// of v1.N.0 with an odd N, it returns altered content that only verification can detect. Otherwise
// it returns a captive portal page.
func corruptContent(t target.Target, data []byte) []byte {
	mod, version := indexOf(t)
	if t.Kind == target.Zip && version%2 == 1 {
		flipped := bytes.Clone(data)
		flipped[len(flipped)/2] ^= 1
		return flipped
	}
	if t.Kind == target.Mod && version%2 == 1 {
		return []byte("module " + modulePath(mod) + "\n// moved\n")
	}
	return []byte("<!DOCTYPE html><html>sign in to the wireless network</html>")
}

// unreachable reports whether a network partition separates the member from upstream.
func (s *source) unreachable() bool {
	here, there := membertest.Host(s.host), membertest.Host(s.origin.host)
	return s.origin.net.Blocked(here, there, membertest.Streams) || s.origin.net.Blocked(there, here, membertest.Streams)
}

// pause sleeps for d, and then for as long as the member is frozen. It fails if the process dies,
// or if ctx ends before d has elapsed.
func (s *source) pause(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
		return canceledError(ctx)
	case <-s.dead:
		return upstreamError(cacheapi.Broken, "the member is dead")
	}
	for thawed := s.origin.net.Frozen(s.host); thawed != nil; thawed = s.origin.net.Frozen(s.host) {
		select {
		case <-thawed:
		case <-s.dead:
			return upstreamError(cacheapi.Broken, "the member is dead")
		}
	}
	return nil
}

// failAfter returns an upstream error after a delay.
func (s *source) failAfter(ctx context.Context, after time.Duration, reason cacheapi.Reason, text string) error {
	if err := s.pause(ctx, after); err != nil {
		return err
	}
	return upstreamError(reason, text)
}

func upstreamError(reason cacheapi.Reason, text string) error {
	return &cacheapi.Error{Reason: reason, Source: "upstream.test", Text: text}
}

func canceledError(ctx context.Context) error {
	return &cacheapi.Error{Reason: cacheapi.Slow, Source: "upstream.test", Text: "gave up waiting", Err: context.Cause(ctx)}
}

// pacedBody is a response body that pauses before each read and limits the size of each read.
type pacedBody struct {
	source    *source
	ctx       context.Context //nolint:containedctx // the fetch's context also bounds reads of its body
	remaining []byte
	step      int
	pause     time.Duration
	ending    upstreamState // upstreamStalls or upstreamTruncates makes the body fail at its end; upstreamOK ends it with io.EOF
}

func (b *pacedBody) Read(p []byte) (int, error) {
	if len(b.remaining) == 0 {
		return 0, b.finalError()
	}
	if err := b.source.pause(b.ctx, b.pause); err != nil {
		return 0, err
	}
	if b.source.unreachable() {
		return 0, b.source.failAfter(b.ctx, upstreamStallTimeout, cacheapi.Slow, "stalled")
	}
	if err := b.source.transfer(b.ctx); err != nil {
		return 0, err
	}
	n := copy(p, b.remaining[:min(b.step, len(b.remaining))])
	b.remaining = b.remaining[n:]
	return n, nil
}

func (b *pacedBody) finalError() error {
	switch b.ending {
	case upstreamStalls:
		return b.source.failAfter(b.ctx, upstreamStallTimeout, cacheapi.Slow, "stalled")
	case upstreamTruncates:
		return upstreamError(cacheapi.Broken, "broke off")
	default:
		return io.EOF
	}
}

// endReader calls its end function when a body finishes. It passes nil if the body was read
// completely, and otherwise the error.
type endReader struct {
	io.Reader

	end func(error)
}

func (r *endReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	switch err {
	case nil:
	case io.EOF:
		r.end(nil)
	default:
		r.end(err)
	}
	return n, err
}

// Close implements io.Closer. Closing a body before its end counts as a failed fetch.
func (r *endReader) Close() error {
	r.end(io.ErrUnexpectedEOF)
	return nil
}
