package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"runtime/debug"
	"strconv"
	"time"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// writeTimeout is how long a client may stall before it is disconnected.
const writeTimeout = 60 * time.Second

// writeChunk is the number of bytes that a client must read per writeTimeout to stay connected.
const writeChunk = 64 << 10

// sendfileChunk is the number of bytes per sendfile call. It is large to amortize the overhead.
const sendfileChunk = 4 << 20

// sendfileInterval is the longest time that one sendfile call blocks.
const sendfileInterval = 2 * time.Second

// exchange holds the state of one request and wraps its ResponseWriter. It counts bytes, extends
// the write deadline as they are sent, and passes files through so that net/http can use sendfile.
type exchange struct {
	http.ResponseWriter
	client

	r              *http.Request
	start          time.Time
	unverifiedHops bool // X-Forwarded-For has entries that no trusted proxy has added

	target     target.Target
	kind       uint8 // metrics label: target.Kind, or a constant such as kindPage
	private    bool
	prefetched bool // this is the first request for a prefetched object
	unsettled  bool // the request is for a page, and the cluster's settings are unknown
	restricted bool // the response depends on a token, so shared caches must not store it
	routine    bool // a web UI asset or poll, which is logged only at debug level unless it fails
	outcome    outcome
	err        error // the cause of an error response or an abort

	fetches   []*queuing.Op // see fetchContext
	writeTime time.Duration // spent sending the body

	tokens   string          // the cluster's token file, as it was before the request was authorized
	hasRules bool            // the gateway has a rules file
	verdict  *engine.Verdict // the decision of a rule that restricts the zip, or nil

	status   int
	bytes    int64
	size     int64     // of the whole object; -1 if it was unknown when the response began
	deadline time.Time // the write deadline; zero before the first byte
	watched  bool      // watchProgress was called
	aborted  bool      // the response is incomplete and must not end normally
	ignored  bool      // see Gateway.isIgnoredFailure; set when the exchange ends
}

func (x *exchange) setTarget(t target.Target) {
	x.target = t
	x.kind = cmp.Or(x.kind, uint8(t.Kind))
}

// Unwrap returns the underlying writer for http.ResponseController.
func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

func (x *exchange) WriteHeader(status int) {
	if x.status != 0 {
		return
	}
	x.status = status
	if status == http.StatusPreconditionFailed { // http.ServeContent would send the 412 with the object's Cache-Control
		x.Header()["Cache-Control"] = []string{noStore}
	}
	if x.hasRules && x.target.Kind == target.Zip {
		x.Header()["Cache-Control"] = shortLived(x.Header()["Cache-Control"])
	}
	if x.restricted {
		x.Header()["Cache-Control"] = makePrivate(x.Header()["Cache-Control"])
	}
	x.extendDeadline(time.Now())
	x.ResponseWriter.WriteHeader(status)
}

func (x *exchange) Write(p []byte) (n int, err error) {
	if len(p) == 0 {
		return 0, nil
	}
	start := time.Now()
	defer x.addWriteTime(start)
	if x.status != 0 { // otherwise WriteHeader, below, extends the deadline
		x.extendDeadline(start)
	}
	x.WriteHeader(http.StatusOK)
	for {
		m, err := x.ResponseWriter.Write(p[n:min(n+writeChunk, len(p))])
		n += m
		x.bytes += int64(m)
		if err != nil || n == len(p) {
			return n, err
		}
		x.extendDeadline(time.Now())
	}
}

func (x *exchange) addWriteTime(start time.Time) { x.writeTime += time.Since(start) }

// ReadFrom copies src in chunks. It wraps an *os.File in at most one io.LimitedReader, because
// package net unwraps only one for sendfile. The first bytes go through Write (net/http would copy
// them anyway), so that a source that fails immediately leaves the header unsent.
func (x *exchange) ReadFrom(src io.Reader) (n int64, err error) {
	if x.status == 0 {
		if n, err = x.writeFirst(src); err != nil || n == 0 {
			return n, err
		}
	}
	dst, ok := x.ResponseWriter.(io.ReaderFrom)
	if !ok {
		m, err := io.Copy(struct{ io.Writer }{x}, src)
		return n + m, err
	}
	outer, limited := src.(*io.LimitedReader)
	if !limited {
		outer = &io.LimitedReader{R: src, N: math.MaxInt64}
	}
	if x.usesSendfile(outer.R) {
		m, err := x.sendfile(dst, outer)
		return n + m, err
	}
	for {
		x.extendDeadline(time.Now())
		m, done, err := x.sendPart(dst, outer, writeChunk)
		n += m
		if done || err != nil {
			return n, err
		}
	}
}

// sendPart copies up to limit bytes, and reports whether it has reached the end of src.
func (x *exchange) sendPart(dst io.ReaderFrom, src *io.LimitedReader, limit int64) (n int64, done bool, err error) {
	if _, isFile := src.R.(*os.File); isFile { // other sources may wait for a node
		defer x.addWriteTime(time.Now())
	}
	n, err = dst.ReadFrom(&io.LimitedReader{R: src.R, N: min(limit, src.N)})
	x.bytes += n
	src.N -= n
	endedEarly := err == nil && n < limit
	return n, src.N == 0 || endedEarly, err
}

// sendfile copies a file in large parts. It interrupts a blocked call regularly to measure the progress.
func (x *exchange) sendfile(dst io.ReaderFrom, src *io.LimitedReader) (n int64, err error) {
	response := http.NewResponseController(x.ResponseWriter)
	// A buffered write cannot continue after a deadline, so it must precede the short ones.
	if err := response.Flush(); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return 0, err
	}
	defer func() {
		x.deadline = time.Time{}
		x.extendDeadline(time.Now())
	}()
	for progress, progressAt := n, time.Now(); ; {
		_ = response.SetWriteDeadline(time.Now().Add(sendfileInterval))
		m, done, err := x.sendPart(dst, src, sendfileChunk)
		if n += m; n-progress >= writeChunk {
			progress, progressAt = n, time.Now()
		}
		isSlow := errors.Is(err, os.ErrDeadlineExceeded) && time.Since(progressAt) < writeTimeout
		failed := err != nil && !isSlow
		if done || failed {
			return n, err
		}
	}
}

// usesSendfile reports whether src is sent with a sendfile call that, unlike other writes, can be
// continued after its deadline has expired.
func (x *exchange) usesSendfile(src io.Reader) bool {
	_, isFile := src.(*os.File)
	plainHTTP1 := x.r.TLS == nil && x.r.ProtoMajor == 1
	return resumes && isFile && plainHTTP1 && x.Header().Get("Content-Length") != ""
}

// writeFirst writes the first non-empty Read of src. It returns 0, nil if src is empty.
func (x *exchange) writeFirst(src io.Reader) (int64, error) {
	var buf [512]byte
	for {
		n, err := src.Read(buf[:])
		if n > 0 {
			n, err = x.Write(buf[:n])
			return int64(n), err
		}
		if errors.Is(err, io.EOF) {
			return 0, nil
		}
		if err != nil {
			return 0, err
		}
	}
}

// extendDeadline renews the write deadline, at most once per second to keep writes cheap.
func (x *exchange) extendDeadline(now time.Time) {
	if x.bytes >= writeChunk && !x.watched {
		x.watched = true
		watchProgress(x.r)
	}
	if !x.deadline.IsZero() && now.Sub(x.deadline) < time.Second-writeTimeout {
		return
	}
	x.deadline = now.Add(writeTimeout)
	// The error is ignored, because only the writers in tests lack deadline support.
	_ = http.NewResponseController(x.ResponseWriter).SetWriteDeadline(x.deadline)
}

func (x *exchange) writeText(status int, text, cacheControl string) {
	h := x.Header()
	h["Content-Type"] = plainText
	h["X-Content-Type-Options"] = nosniff
	h["Content-Length"] = []string{strconv.Itoa(len(text))}
	h["Cache-Control"] = []string{cacheControl}
	x.WriteHeader(status)
	if x.r.Method != http.MethodHead {
		_, _ = io.WriteString(x, text)
	}
}

// writeReadiness responds with 503 if the optional ready function fails, and otherwise with 200.
func (x *exchange) writeReadiness(ready func() error) {
	if ready != nil {
		x.err = ready()
	}
	if x.err != nil {
		x.writeText(http.StatusServiceUnavailable, oneLine("not ready: "+x.err.Error()), noStore)
		return
	}
	x.writeText(http.StatusOK, "ok\n", noStore)
}

func (x *exchange) clientGone() bool { return x.r.Context().Err() != nil }

// abort marks the response as incomplete, so that Gateway.finish closes the connection or resets
// the stream. The caller must not write any more.
func (x *exchange) abort(err error) {
	x.err, x.aborted = err, true
	switch {
	case x.status != 0:
	case x.clientGone():
		x.status = statusClientGone
	default:
		x.status = http.StatusInternalServerError
	}
}

// finish must be deferred. It recovers a panic, records the request, and aborts it if incomplete.
func (g *Gateway) finish(x *exchange) {
	if p := recover(); p != nil {
		g.handlePanic(x, p)
	}
	g.metrics.inFlight.Dec()
	took := time.Since(x.start)
	g.metrics.observe(x, took)
	x.ignored = x.status >= http.StatusInternalServerError && g.isIgnoredPath(x)
	g.observeFailure(x, took)
	g.tally.count(x)
	if g.cfg.Downloaded != nil && x.downloadedZip() {
		g.cfg.Downloaded(x.target.Module(), x.reader, x.start)
	}
	g.recordServed(x)
	g.recordVerdict(x)
	g.logRequest(x, took)
	x.trace()
	if x.aborted {
		panic(http.ErrAbortHandler)
	}
}

func (x *exchange) downloadedZip() bool {
	requestedZip := x.kind == uint8(target.Zip) && x.r.Method == http.MethodGet
	return requestedZip && x.foundObject() && !x.aborted
}

func (x *exchange) foundObject() bool {
	isObject := x.kind != 0 && x.kind == uint8(x.target.Kind)
	return isObject && (x.status == http.StatusOK || x.status == http.StatusPartialContent || x.status == http.StatusNotModified)
}

// recordServed calls Config.Served and Config.Used.
func (g *Gateway) recordServed(x *exchange) {
	if !x.foundObject() {
		return
	}
	if g.cfg.Served != nil {
		g.cfg.Served(x.bytes, x.outcome != miss && !x.prefetched)
	}
	if g.cfg.Used == nil || !x.target.Kind.Immutable() || x.aborted {
		return
	}
	size := x.size
	if size < 0 {
		size = x.bytes
	}
	g.cfg.Used(x.target.String(), size)
}

func (g *Gateway) handlePanic(x *exchange, p any) {
	err, _ := p.(error)
	if errors.Is(err, http.ErrAbortHandler) {
		x.abort(err)
		return
	}
	g.log.ErrorContext(x.r.Context(), "panic while serving request", "stack", string(debug.Stack()), "err", fmt.Sprint(p))
	if x.status != 0 {
		x.abort(fmt.Errorf("panic: %v", p))
		return
	}
	clear(x.Header())
	x.fail(fmt.Errorf("panic: %v", p))
}

// bodyTimeout is how long a client may take to send a body that no handler reads.
const bodyTimeout = 5 * time.Second

// limitUnreadBody keeps an unexpected request body from tying up the connection. net/http drains
// the body after the response, and the server has no deadline for that.
func limitUnreadBody(x *exchange) {
	if x.r.ContentLength == 0 || x.r.ProtoMajor != 1 {
		return
	}
	x.Header().Set("Connection", "close")
	_ = http.NewResponseController(x.ResponseWriter).SetReadDeadline(x.start.Add(bodyTimeout))
}
