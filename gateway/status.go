package gateway

import (
	"cmp"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// statusClientGone is logged, but never sent, if the client disconnected before the response.
const statusClientGone = 499

const (
	absentCaching    = "max-age=60"
	malformedCaching = "max-age=86400"
)

type errorResponse struct {
	status  int
	caching string // Cache-Control lifetime; empty means no-store
	text    string
	retry   time.Duration // Retry-After; omitted if zero
}

// responseFor maps a cache or target error to an HTTP response.
func responseFor(t target.Target, err error) errorResponse {
	if e, ok := errors.AsType[*target.Error](err); ok {
		return malformedResponse(e)
	}
	e, ok := errors.AsType[*cacheapi.Error](err)
	if !ok {
		e = &cacheapi.Error{}
	}
	name, msg := t.Describe(), e.Error()
	absent := "not found: " + name + ": " + msg
	retry := max(e.RetryAfter, time.Second)
	source := cmp.Or(e.Source, "the cache")
	detail := strings.TrimPrefix(msg, e.Source+": ")
	switch e.Reason {
	case cacheapi.Purged, cacheapi.Gone:
		if t.Kind == target.List || t.Kind == target.Latest {
			// Renovate needs 404 for a missing major version; after a 410, it skips all major
			// versions.
			return errorResponse{http.StatusNotFound, absentMaxAge(e), absent, 0}
		}
		return errorResponse{http.StatusGone, absentMaxAge(e), absent, 0}
	case cacheapi.NotFound:
		return errorResponse{http.StatusNotFound, absentMaxAge(e), absent, 0}
	case cacheapi.NotCached:
		return errorResponse{http.StatusNotFound, "", absent, 0}
	case cacheapi.Malformed:
		return errorResponse{http.StatusNotFound, malformedCaching, absent, 0}
	case cacheapi.Denied:
		return errorResponse{http.StatusForbidden, "", name + ": denied: " + msg, 0}
	case cacheapi.Busy:
		retryHint := "; try again in " + inSeconds(retry) + " s"
		if e.Source == "" || e.SourceIsNode { // not an upstream failure; the message explains the cause
			return errorResponse{http.StatusServiceUnavailable, "", name + ": " + msg + retryHint, retry}
		}
		return errorResponse{http.StatusServiceUnavailable, "", name + ": " + source + " is overloaded" + retryHint + ": " + detail, retry}
	case cacheapi.Broken:
		if e.Source == "" || e.SourceIsNode { // not an upstream failure; the message explains the cause
			return errorResponse{http.StatusBadGateway, "", name + ": " + msg, retry}
		}
		return errorResponse{http.StatusBadGateway, "", name + ": " + source + " failed (upstream error); try again later: " + detail, retry}
	case cacheapi.Slow:
		return errorResponse{http.StatusGatewayTimeout, "", name + ": " + source + " timed out; try again later: " + detail, retry}
	case cacheapi.Mismatch:
		return errorResponse{http.StatusBadGateway, "", name + ": checksum mismatch, download discarded; do not disable verification, report this to the operator of the source: " + msg, 0}
	default:
		return errorResponse{http.StatusInternalServerError, "", name + ": internal server error; see the proxy's log", 0}
	}
}

// absentMaxAge returns the max-age directive for a missing object. It does not exceed the remaining
// time of the Cache's own negative entry, or the two delays would add up.
func absentMaxAge(e *cacheapi.Error) string {
	if e.Assumed {
		return ""
	}
	if e.RetryAfter > 0 && e.RetryAfter < time.Minute {
		return "max-age=" + strconv.Itoa(int(e.RetryAfter/time.Second))
	}
	return absentCaching
}

// malformedResponse returns 404 for an invalid module path or version, so that the go command tries
// the next proxy, and 400 for a path that is not a GOPROXY request.
func malformedResponse(e *target.Error) errorResponse {
	if e.Unrecognized {
		return errorResponse{http.StatusBadRequest, malformedCaching, e.Error(), 0}
	}
	return errorResponse{http.StatusNotFound, malformedCaching, "not found: " + e.Error(), 0}
}

func (x *exchange) fail(err error) {
	if x.clientGone() {
		x.abort(err)
		return
	}
	x.err = err
	v := responseFor(x.target, err)
	reason := cacheapi.Malformed
	if _, ok := errors.AsType[*target.Error](err); !ok {
		reason = cacheapi.ReasonOf(err)
		x.outcome = miss
	}
	caching := noStore
	switch {
	case v.caching != "" && x.private:
		caching = "private, " + v.caching
	case v.caching != "":
		caching = "public, " + v.caching
	}
	h := x.Header()
	for _, name := range [...]string{"Etag", "Last-Modified", "Accept-Ranges", "Age"} {
		delete(h, name)
	}
	h["Cache-Status"] = []string{"ringmod; fwd=miss; detail=" + reason.String()}
	if v.retry > 0 {
		h["Retry-After"] = []string{inSeconds(v.retry)}
	}
	x.writeText(v.status, oneLine(strings.TrimPrefix(v.text, ": ")), caching) // the text starts with ": " if the route has no target
}

// reject writes an uncacheable error response for a request that does not reach the cache.
func (x *exchange) reject(status int, text string) {
	x.err = errors.New(text)
	x.Header()["Cache-Status"] = []string{"ringmod; fwd=bypass"}
	x.writeText(status, oneLine(text), noStore)
}

// inSeconds rounds d up to whole seconds.
func inSeconds(d time.Duration) string {
	return strconv.FormatInt(int64((d+time.Second-1)/time.Second), 10)
}

// maxErrorText keeps error bodies below the 648 bytes that cmd/go/internal/web displays.
const maxErrorText = 640

// oneLine converts text to one printable, newline-terminated line that the go command will display.
func oneLine(text string) string { return textfmt.Line(text, maxErrorText-1) + "\n" }
