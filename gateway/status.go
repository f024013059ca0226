package gateway

import (
	"cmp"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/plain"
	"github.com/ringmod/ringmod/internal/target"
)

// statusClientGone is logged, never sent, for a client that left.
const statusClientGone = 499

const (
	absentCaching    = "max-age=60"
	malformedCaching = "max-age=86400"
)

// verdict is how an answer tells a failure.
type errorResponse struct {
	status  int
	caching string // "" is no-store
	text    string
	retry   time.Duration // 0: no Retry-After
}

// judge is the one table from failures to answers.
func responseFor(t target.Target, err error) errorResponse {
	if e, ok := errors.AsType[*target.Error](err); ok {
		return malformedResponse(e)
	}
	e, ok := errors.AsType[*cache.Error](err)
	if !ok {
		e = &cache.Error{}
	}
	name, msg := t.Describe(), e.Error()
	absent := "not found: " + name + ": " + msg
	retry := max(e.RetryAfter, time.Second)
	source := cmp.Or(e.Source, "the cache")
	detail := strings.TrimPrefix(msg, e.Source+": ")
	switch e.Reason {
	case cache.Purged, cache.Gone:
		if t.Kind == target.List || t.Kind == target.Latest {
			// Renovate takes 404 alone as "no such major version", and gives up on all of them at 410.
			return errorResponse{http.StatusNotFound, absentMaxAge(e), absent, 0}
		}
		return errorResponse{http.StatusGone, absentMaxAge(e), absent, 0}
	case cache.NotFound:
		return errorResponse{http.StatusNotFound, absentMaxAge(e), absent, 0}
	case cache.NotCached:
		return errorResponse{http.StatusNotFound, "", absent, 0}
	case cache.Malformed:
		return errorResponse{http.StatusNotFound, malformedCaching, absent, 0}
	case cache.Denied:
		return errorResponse{http.StatusForbidden, "", name + ": denied: " + msg, 0}
	case cache.Busy:
		retryHint := "; try again in " + inSeconds(retry) + " s"
		if e.Source == "" { // the text says what there is too much of, or too little
			return errorResponse{http.StatusServiceUnavailable, "", name + ": " + msg + retryHint, retry}
		}
		return errorResponse{http.StatusServiceUnavailable, "", name + ": " + source + " is overloaded" + retryHint + ": " + detail, retry}
	case cache.Broken:
		if e.Source == "" { // no upstream is down: the text says what stands in the way
			return errorResponse{http.StatusBadGateway, "", name + ": " + msg, retry}
		}
		return errorResponse{http.StatusBadGateway, "", name + ": " + source + " failed (upstream error); try again later: " + detail, retry}
	case cache.Slow:
		return errorResponse{http.StatusGatewayTimeout, "", name + ": " + source + " timed out; try again later: " + detail, retry}
	case cache.Mismatch:
		return errorResponse{http.StatusBadGateway, "", name + ": checksum mismatch, download discarded; do not disable verification, report this to the operator of the source: " + msg, 0}
	default:
		return errorResponse{http.StatusInternalServerError, "", name + ": internal server error; see the proxy's log", 0}
	}
}

// absentFor returns how long an absence may be repeated: no longer than the cache does
// before it asks again, or the times would add up.
func absentMaxAge(e *cache.Error) string {
	if e.RetryAfter > 0 && e.RetryAfter < time.Minute {
		return "max-age=" + strconv.Itoa(int(e.RetryAfter/time.Second))
	}
	return absentCaching
}

// judgeMalformed tells a name that cannot exist. 404 lets the go command go on
// with its list; 400 says that no module was meant at all.
func malformedResponse(e *target.Error) errorResponse {
	if e.Unrecognized {
		return errorResponse{http.StatusBadRequest, malformedCaching, e.Error(), 0}
	}
	return errorResponse{http.StatusNotFound, malformedCaching, "not found: " + e.Error(), 0}
}

// fail answers with err, or aborts where the client has left.
func (x *exchange) fail(err error) {
	if x.clientGone() {
		x.abort(err)
		return
	}
	x.err = err
	v := responseFor(x.target, err)
	reason := cache.Malformed
	if _, ok := errors.AsType[*target.Error](err); !ok {
		reason = cache.ReasonOf(err)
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
	x.writeText(v.status, oneLine(strings.TrimPrefix(v.text, ": ")), caching) // some routes have no target to name
}

// refuse answers a request that names nothing, or must not be looked at.
func (x *exchange) reject(status int, text string) {
	x.err = errors.New(text)
	x.Header()["Cache-Status"] = []string{"ringmod; fwd=bypass"}
	x.writeText(status, oneLine(text), noStore)
}

// inSeconds rounds d up to whole seconds.
func inSeconds(d time.Duration) string {
	return strconv.FormatInt(int64((d+time.Second-1)/time.Second), 10)
}

// maxErrorText is below the 648 bytes beyond which the go command shows nothing
// of a line (cmd/go/internal/web/api.go).
const maxErrorText = 640

// oneLine makes text fit for a terminal and for the go command, with a newline.
func oneLine(text string) string { return plain.Line(text, maxErrorText-1) + "\n" }
