package sim

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/target"
)

// requestTimeout is how long a client waits for a complete response.
const requestTimeout = 90 * time.Second

// clients simulates developers, with one HTTP client per gateway, in that gateway's region.
type clients struct {
	w       *World
	ctx     context.Context //nolint:containedctx // bounds the lifetime of the background load
	stop    context.CancelFunc
	running sync.WaitGroup

	mu     sync.Mutex // guards byHost and ports
	byHost map[string]*http.Client
	ports  []*membertest.Transport
}

func newClients(w *World) *clients {
	ctx, stop := context.WithCancel(w.t.Context())
	return &clients{w: w, ctx: ctx, stop: stop, byHost: make(map[string]*http.Client)}
}

// client returns the HTTP client for a gateway, creating it on first use.
func (c *clients) client(gw *machine) *http.Client {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.byHost[gw.id]; known != nil {
		return known
	}
	host := gw.host.As4()
	host[2] = 1
	port, err := c.w.net.Listen(netip.AddrPortFrom(netip.AddrFrom4(host), httpPort))
	if err != nil {
		panic(err) // cannot happen: each gateway has a unique address
	}
	c.ports = append(c.ports, port)
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return port.Dial(ctx, addr) }
	c.byHost[gw.id] = &http.Client{Transport: &http.Transport{DialContext: dial, DisableCompression: true}}
	return c.byHost[gw.id]
}

// closeIdle closes the idle connections to a gateway, if it has had clients.
func (c *clients) closeIdle(gw *machine) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if client := c.byHost[gw.id]; client != nil {
		client.CloseIdleConnections()
	}
}

// shutdown stops the load, waits for pending requests and closes all connections.
func (c *clients) shutdown() {
	c.stop()
	c.running.Wait()
	for _, client := range c.byHost {
		client.CloseIdleConnections()
	}
	for _, port := range c.ports {
		_ = port.Shutdown()
	}
}

// requestOptions modifies a client request.
type requestOptions struct {
	cachedOnly bool // set Disable-Module-Fetch
	disconnect bool // disconnect before the end of the body
	ranged     bool // request only a byte range
}

// get requests t from a gateway and records the response in the journal.
func (c *clients) get(gw *machine, t target.Target, opts requestOptions) response {
	r := response{gateway: gw.id, boot: int(gw.boots.Load()), target: t, cachedOnly: opts.cachedOnly, disconnected: opts.disconnect, ranged: opts.ranged, start: time.Now()}
	r.holders = c.w.journal.holders(t)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), requestTimeout)
	defer cancel()
	body, err := c.send(ctx, gw, &r)
	r.end, r.err, r.complete = time.Now(), err, err == nil && !opts.disconnect
	r.badPrefix = err != nil && r.status == http.StatusOK && hasBadPrefix(body, t)
	if r.complete {
		r.verify(body)
		if r.versionCount < 0 && r.status == http.StatusOK && t.Kind == target.List {
			r.versionCount = c.w.journal.filteredVersionCount(t, string(body))
		}
		if t.Kind == target.List {
			r.versions = strings.Fields(string(body))
		}
		if r.versionCount < 0 && r.status == http.StatusOK && t.Kind == target.List {
			r.versionCount = c.w.journal.extendedVersionCount(t, r.versions)
		}
	}
	if !r.complete || r.status != http.StatusOK {
		r.holders = r.holders.intersect(c.w.journal.holders(t))
	}
	c.w.journal.recordResponse(r)
	return r
}

// intersect returns the nodes that are in both sets. It modifies h.since in place.
func (h holders) intersect(other holders) holders {
	maps.DeleteFunc(h.since, func(id string, _ time.Time) bool {
		_, ok := other.since[id]
		return !ok
	})
	return h
}

func (c *clients) send(ctx context.Context, gw *machine, r *response) ([]byte, error) {
	url := fmt.Sprintf("http://%s/%s", netip.AddrPortFrom(gw.host, httpPort), r.target)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	if r.cachedOnly {
		req.Header.Set("Disable-Module-Fetch", "true")
	}
	if r.ranged {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", rangeStart, rangeEnd-1))
	}
	resp, err := c.client(gw).Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	r.status, r.cacheStatus = resp.StatusCode, resp.Header.Get("Cache-Status")
	r.stale = strings.Contains(r.cacheStatus, "fwd=stale")
	if seconds, err := strconv.Atoi(resp.Header.Get("Age")); err == nil {
		r.age = time.Duration(seconds) * time.Second
	}
	if r.disconnected {
		_, err = io.CopyN(io.Discard, resp.Body, 1000)
		return nil, err
	}
	return io.ReadAll(resp.Body)
}

// The byte range of ranged requests; the end is exclusive.
const rangeStart, rangeEnd = 1000, 2500

// verify compares a complete body with upstream's content and stores the result in r. A 206
// response for an immutable file is recorded as 200.
func (r *response) verify(body []byte) {
	mod, _ := indexOf(r.target)
	switch {
	case r.status != http.StatusOK && r.status != http.StatusPartialContent:
		r.errorText = strings.TrimSpace(string(body))
	case r.target.Kind == target.SumdbLookup:
		if record, err := gosum(r.target.Path, r.target.Version); err != nil || !bytes.Contains(body, record) {
			r.mismatch = "wrong checksum database record"
		}
	case !r.target.Kind.Immutable():
		r.versionCount = versionCountOf(r.target, body)
	case r.status == http.StatusPartialContent:
		r.status = http.StatusOK
		if !r.ranged || !bytes.Equal(body, immutableContent(r.target, mod)[rangeStart:rangeEnd]) {
			r.mismatch = "wrong byte range"
		}
	case !bytes.Equal(body, immutableContent(r.target, mod)):
		r.mismatch = identify(body, r.target)
	}
}

// hasBadPrefix reports whether an interrupted body is not a prefix of t's content. It returns false
// for mutable targets and checksum lookups.
func hasBadPrefix(body []byte, t target.Target) bool {
	mod, _ := indexOf(t)
	return t.Kind.Immutable() && t.Kind != target.SumdbLookup && !bytes.HasPrefix(immutableContent(t, mod), body)
}

// identify describes a body that does not match t, naming the file that it does match, if any.
func identify(body []byte, t target.Target) string {
	for mod := range zipSizes {
		for version := range maxVersions {
			for _, ext := range []string{".info", ".mod", ".zip"} {
				other := file(mod, version, ext)
				if other.Kind == t.Kind && bytes.Equal(body, immutableContent(other, mod)) {
					return "the bytes of " + other.String()
				}
			}
		}
	}
	return fmt.Sprintf("%d bytes that upstream never had", len(body))
}

// load sends random requests to a gateway in the background until c.shutdown is called. The rate is
// the average number of requests per second.
func (c *clients) load(gw *machine, rate float64, r *rand.Rand) {
	zipf := rand.NewZipf(r, 1.3, 2, uint64(len(zipSizes)-1))
	c.running.Go(func() {
		for {
			select {
			case <-c.ctx.Done():
				return
			case <-time.After(time.Duration(r.ExpFloat64() / rate * float64(time.Second))):
			}
			t, opts := c.randomRequest(r, int(zipf.Uint64()))
			c.running.Go(func() { c.get(gw, t, opts) })
		}
	})
}

// randomRequest returns a random target of module mod, and random options.
func (c *clients) randomRequest(r *rand.Rand, mod int) (target.Target, requestOptions) {
	opts := requestOptions{cachedOnly: r.IntN(30) == 0, disconnect: r.IntN(30) == 0}
	version := c.w.origin.count(mod) - 1 - min(r.IntN(3), r.IntN(3))
	switch r.IntN(20) {
	case 0:
		version = c.w.origin.count(mod) // not published yet
	case 1, 2, 3:
		return target.MustParse(modulePath(mod) + "/@v/list"), opts
	case 4, 5:
		return target.MustParse(modulePath(mod) + "/@latest"), opts
	case 6:
		return target.MustParse(modulePath(mod) + "/@v/master.info"), opts
	case 7:
		return target.MustParse(fmt.Sprintf("sumdb/%s/lookup/%s@%s", sumdbName, modulePath(mod), versionOf(max(version, 0)))), opts
	case 8:
		opts.ranged = true
		return file(mod, max(version, 0), ".zip"), opts
	}
	return file(mod, max(version, 0), []string{".info", ".mod", ".zip", ".zip"}[r.IntN(4)]), opts
}
