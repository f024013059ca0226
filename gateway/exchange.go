package gateway

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"runtime/debug"
	"strconv"
	"time"

	"github.com/ringmod/ringmod/internal/policy/engine"
	"github.com/ringmod/ringmod/internal/target"
)

// writeTimeout is how long a client may stall before it is disconnected.
const writeTimeout = 60 * time.Second

// slice is how many bytes must go out within writeTimeout: small enough for a client
// on the slowest of lines.
const writeChunk = 64 << 10

// section is how much of a file the kernel is told to send at once: a slice takes it
// less time than being told.
const sendfileChunk = 4 << 20

// exchange is one request and its answer. It is the ResponseWriter that all of
// the gateway writes to: it counts, moves the write deadline ahead of the bytes,
// and hands files on as files, so that net/http can use sendfile.
type exchange struct {
	http.ResponseWriter

	r     *http.Request
	start time.Time

	target     target.Target
	kind       uint8 // of target, or kindPage and the like
	private    bool
	prefetched bool   // the object was fetched ahead, and no client has asked for it before
	restricted bool   // it needs a token
	reader     string // the token's name, "" without one that is known
	routine    bool   // an asset or a poll of the web UI
	outcome    outcome
	err        error // why the answer is an error or was cut

	hasRules bool            // the gateway has a rules file
	verdict  *engine.Verdict // the decision of a rule that restricts the zip, or nil

	status   int
	bytes    int64
	deadline time.Time // for writing; zero before the first byte
	aborted  bool      // the answer cannot be completed: the connection must not look as if it were
}

// about records the target of the request, and its kind unless the route has one.
func (x *exchange) setTarget(t target.Target) {
	x.target = t
	if x.kind == 0 {
		x.kind = uint8(t.Kind)
	}
}

// remote returns the address that the request comes from, without its port.
func (x *exchange) remote() string {
	host, _, err := net.SplitHostPort(x.r.RemoteAddr)
	if err != nil {
		return x.r.RemoteAddr
	}
	return host
}

// Unwrap serves http.ResponseController.
func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

func (x *exchange) WriteHeader(status int) {
	if x.status != 0 {
		return
	}
	x.status = status
	if status == http.StatusPreconditionFailed { // from http.ServeContent, with the object's headers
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
	if x.status != 0 { // else WriteHeader does
		x.extendDeadline(time.Now())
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

// ReadFrom copies src slice by slice. An *os.File stays visible to net/http,
// also below the one io.LimitedReader that package net looks through. The first
// bytes go by Write (net/http would copy them all the same), so that a source
// that fails at once leaves the header unsent.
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
	chunk, resumable := int64(writeChunk), x.usesSendfile(outer.R)
	if resumable {
		chunk = sendfileChunk
	}
	for {
		part := &io.LimitedReader{R: outer.R, N: min(chunk, outer.N)}
		want := part.N
		x.extendDeadline(time.Now())
		m, err := dst.ReadFrom(part)
		n += m
		x.bytes += m
		outer.N -= m
		isSlow := resumable && m >= writeChunk && errors.Is(err, os.ErrDeadlineExceeded)
		if !isSlow && (err != nil || m < want) || outer.N == 0 {
			return n, err
		}
	}
}

// usesSendfile reports whether net/http has the kernel send src. Such a transfer goes on
// after its deadline has passed, where others are at an end.
func (x *exchange) usesSendfile(src io.Reader) bool {
	_, isFile := src.(*os.File)
	return resumes && isFile && x.r.TLS == nil && x.r.ProtoMajor == 1 && x.Header().Get("Content-Length") != ""
}

// writeFirst passes on what the first Read of src that yields anything yields;
// nothing and no error at the end of src.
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

// extend moves the write deadline ahead of now. Moving it once a second is
// enough and keeps it out of the cost of a slice.
func (x *exchange) extendDeadline(now time.Time) {
	if !x.deadline.IsZero() && now.Sub(x.deadline) < time.Second-writeTimeout {
		return
	}
	x.deadline = now.Add(writeTimeout)
	// A writer without deadlines is a test's.
	_ = http.NewResponseController(x.ResponseWriter).SetWriteDeadline(x.deadline)
}

// text answers with a short text.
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

// readiness answers with what ready says; nil: always ready.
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

// gone reports whether the client has left.
func (x *exchange) clientGone() bool { return x.r.Context().Err() != nil }

// abort gives up an answer: nothing more is written, and what was written does
// not end cleanly.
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

// finish is deferred around each request.
func (g *Gateway) finish(x *exchange) {
	if p := recover(); p != nil {
		g.handlePanic(x, p)
	}
	g.metrics.inFlight.Dec()
	took := time.Since(x.start)
	g.metrics.observe(x, took)
	g.tally.count(x)
	if g.cfg.Downloaded != nil && x.downloadedZip() {
		g.cfg.Downloaded(x.target.Module(), x.reader, x.start)
	}
	g.recordVerdict(x)
	g.logRequest(x, took)
	x.trace()
	if x.aborted {
		panic(http.ErrAbortHandler)
	}
}

// downloadedZip reports whether the client received a zip or a range of it, or revalidated its copy.
func (x *exchange) downloadedZip() bool {
	return x.kind == uint8(target.Zip) && x.r.Method == http.MethodGet && !x.aborted &&
		(x.status == http.StatusOK || x.status == http.StatusPartialContent || x.status == http.StatusNotModified)
}

// recovered turns a panic into an answer, or into a cut where one has begun.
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

// refuseBody keeps a request's body from holding its connection: net/http reads
// what is left of it after the answer, and the listener has no deadline for that.
func limitUnreadBody(x *exchange) {
	if x.r.ContentLength == 0 || x.r.ProtoMajor != 1 {
		return
	}
	x.Header().Set("Connection", "close")
	_ = http.NewResponseController(x.ResponseWriter).SetReadDeadline(x.start.Add(bodyTimeout))
}
