package gateway

import (
	"cmp"
	"io"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/ringmod/ringmod/gateway/hotzip"
	"github.com/ringmod/ringmod/gateway/readahead"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

// serveMiss serves a request that needs no filtering and missed the memory cache. Zips bypass
// g.flights, because the spool and the node's fill coalesce them.
func (g *Gateway) serveMiss(x *exchange, mode cacheapi.Mode) {
	if x.target.Kind.Sumdb() && !slices.Contains(g.cfg.Sumdbs, x.target.DB) {
		x.fail(&cacheapi.Error{Reason: cacheapi.NotFound, Text: "this proxy does not serve that checksum database (see --sumdb)"})
		x.outcome = bypass
		return
	}
	if x.target.Kind == target.SumdbSupported {
		g.serveSumdbSupported(x)
		return
	}
	req := cacheapi.Request{Target: x.target, Mode: mode, Scope: scopeOf(x.target, mode), Whole: needsWhole(x.r), Refresh: g.cfg.Refreshes.Latest(x.target.Path).Number}
	q := g.trackRequest(x, mode, nil)
	if x.target.Kind != target.Zip {
		e, o, err := g.flights.do(x.fetchContext(), req, g.loadShared)
		if e == nil && err == nil && x.target.Kind == target.List {
			e, o, err = g.readLarge(x.fetchContext(), req)
		}
		if err != nil {
			trackResponse(q, x.target, nil, o, err)
			x.fail(err)
			return
		}
		if e != nil {
			trackResponse(q, x.target, e, o, nil)
			g.serveEntry(x, e, o)
			return
		}
	}
	g.serveDirect(x, req, q)
}

func adaptDisk(c Cache) cacheapi.DiskBacked {
	disk, _ := c.(cacheapi.DiskBacked)
	return disk
}

// rejectUnstored responds with 504 if x has the directive only-if-cached and an edge's disk lacks the file.
func (g *Gateway) rejectUnstored(x *exchange, name string) bool {
	if g.disk == nil || x.r.Header.Get("Cache-Control") != "only-if-cached" {
		return false
	}
	if t, err := target.Parse(name); err != nil || !t.Kind.Immutable() || g.disk.Stores(x.r.Context(), t) {
		return false
	}
	x.reject(http.StatusGatewayTimeout, "not in the disk cache")
	return true
}

func (g *Gateway) serveSumdbSupported(x *exchange) {
	x.setOrigin(origins[cacheapi.Memory])
	x.writeText(http.StatusOK, "", "public, max-age=60")
}

// needsWhole reports whether r can be served only from a complete object.
func needsWhole(r *http.Request) bool {
	return r.Method == http.MethodHead || hasRangeOrCondition(r.Header)
}

func hasRangeOrCondition(h http.Header) bool {
	names := []string{"Range", "If-None-Match", "If-Modified-Since", "If-Match", "If-Unmodified-Since"}
	return slices.ContainsFunc(names, func(name string) bool { return len(h[name]) > 0 })
}

// serveDirect serves an object without coalescing. It adds the object to the memory cache only if
// it is a small, complete, verified zip.
func (g *Gateway) serveDirect(x *exchange, req cacheapi.Request, q *readahead.Question) {
	obj, err := g.getForClient(x, req)
	if err != nil {
		q.Failed()
		x.fail(err)
		return
	}
	defer obj.Body.Close()
	o := originOf(obj)
	q.Answer(nil, 0, o.fetched())
	defer countFetch(x, q, obj)
	if req.Target.Kind == target.Zip && (x.private || obj.Private) {
		g.expireListWithout(req.Target)
	}
	_, seekable := cacheapi.Seekable(obj.Body)
	smallZip := req.Target.Kind == target.Zip && obj.Size <= cacheapi.MaxSmallZip
	cacheable := smallZip && seekable && !obj.Unverified
	if !cacheable || !g.immutable.admits(obj.Size) {
		if isPrivate := x.private || obj.Private; !isPrivate || g.authorizePrivate(x) {
			x.setOrigin(o)
			x.serveObject(obj)
		}
		return
	}
	e, err := readEntry(req.Target, obj, x.private, cacheapi.MaxSmallZip)
	if err != nil {
		x.fail(err)
		return
	}
	g.immutable.put(e)
	g.serveEntry(x, e, o)
}

func (x *exchange) serveObject(obj *cacheapi.Object) {
	x.size = obj.Size
	h := newHeader(x.target.Kind, obj, obj.Private || x.private)
	dst := x.Header()
	h.set(dst)
	if !x.target.Kind.Immutable() {
		setAge(dst, obj.Age)
	}
	content, seekable := cacheapi.Seekable(obj.Body)
	h.ranges = seekable
	if seekable && hasRangeOrCondition(x.r.Header) {
		// Check the size first, because another process may have truncated the file.
		if size, err := content.Seek(0, io.SeekEnd); err != nil || size != obj.Size {
			x.fail(cmp.Or(err, cacheapi.ErrLength))
			return
		}
		x.serveContent(&h, content)
		return
	}
	h.setWhole(dst)
	if x.r.Method == http.MethodHead {
		x.WriteHeader(http.StatusOK)
		return
	}
	x.copyBody(obj)
}

// serveContent serves a range or conditional request, and aborts if the body ends early.
func (x *exchange) serveContent(h *header, content io.ReadSeeker) {
	normalizeRange(x.r)
	http.ServeContent(x, x.r, "", h.modTime, content)
	hasContent := x.status == http.StatusOK || x.status == http.StatusPartialContent
	if !hasContent || x.r.Method == http.MethodHead {
		return
	}
	if want := x.Header().Get("Content-Length"); want != strconv.FormatInt(x.bytes, 10) {
		x.abort(cacheapi.ErrLength)
	}
}

var emptySuffix = regexp.MustCompile(`^\s*-0+\s*$`)

// normalizeRange rewrites the Range headers for which http.ServeContent departs from RFC 9110, section 14.
func normalizeRange(r *http.Request) {
	unit, list, _ := strings.Cut(r.Header.Get("Range"), "=")
	if r.Method != http.MethodGet || !strings.EqualFold(unit, "bytes") {
		r.Header.Del("Range")
		return
	}
	ranges := strings.Split(list, ",")
	for i := range ranges {
		ranges[i] = emptySuffix.ReplaceAllString(ranges[i], strconv.FormatInt(math.MaxInt64, 10)+"-") // both are unsatisfiable
	}
	r.Header.Set("Range", "bytes="+strings.Join(ranges, ","))
}

// copyBody sends all of obj.Body. The header is not sent until the first byte is available, so an
// early failure still becomes an error response.
func (x *exchange) copyBody(obj *cacheapi.Object) {
	var err error
	if sealed, ok := obj.Body.(*hotzip.Body); ok {
		err = x.copySealed(sealed, obj.Size)
	} else if obj.Size <= 0 {
		err = copyAll(x, obj.Body)
	} else { // hold back the last byte, because the source may still fail after it
		t := &holdbackWriter{x: x, remaining: obj.Size}
		if err = copyAll(t, obj.Body); err == nil {
			err = t.flush()
		}
	}
	if err == nil && obj.Size >= 0 && x.bytes != obj.Size {
		err = cacheapi.ErrLength
	}
	switch {
	case err == nil:
		x.WriteHeader(http.StatusOK) // the body may have been empty
	case x.status == 0:
		x.fail(err)
	default:
		x.abort(err)
	}
}

// copyAll is like io.Copy, but does not call dst.ReadFrom. src.WriteTo may still call it.
func copyAll(dst io.Writer, src io.Reader) error {
	if from, ok := cacheapi.Buffered(src); ok {
		_, err := from.WriteTo(dst)
		return err
	}
	_, err := io.Copy(struct{ io.Writer }{dst}, src)
	return err
}

// holdbackWriter withholds the last byte of a response of known length until the source has ended
// without an error. Once Content-Length bytes are sent, HTTP/1 cannot signal a failure.
type holdbackWriter struct {
	x         *exchange
	remaining int64
	last      []byte
}

func (t *holdbackWriter) Write(p []byte) (int, error) {
	n := int64(len(p))
	if n > t.remaining {
		return 0, cacheapi.ErrLength
	}
	if n < t.remaining || n == 0 {
		n, err := t.x.Write(p)
		t.remaining -= int64(n)
		return n, err
	}
	if n, err := t.x.Write(p[:n-1]); err != nil {
		t.remaining -= int64(n)
		return n, err
	}
	t.remaining, t.last = 0, []byte{p[n-1]}
	return len(p), nil
}

// ReadFrom is like Write, but passes src's underlying reader on so that files can use sendfile.
func (t *holdbackWriter) ReadFrom(src io.Reader) (int64, error) {
	outer, limited := src.(*io.LimitedReader)
	if !limited {
		outer = &io.LimitedReader{R: src, N: math.MaxInt64}
	}
	n, err := t.x.ReadFrom(&io.LimitedReader{R: outer.R, N: min(max(0, t.remaining-1), outer.N)})
	t.remaining -= n
	outer.N -= n
	if err != nil {
		return n, err
	}
	m, err := io.Copy(struct{ io.Writer }{t}, outer)
	return n + m, err
}

// flush sends the last byte, or fails if the source was too short.
func (t *holdbackWriter) flush() error {
	if t.remaining > 0 {
		return cacheapi.ErrLength
	}
	_, err := t.x.Write(t.last)
	return err
}
