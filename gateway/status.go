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
type verdict struct {
	status  int
	caching string // "" is no-store
	text    string
	retry   time.Duration // 0: no Retry-After
}

// judge is the one table from failures to answers.
func judge(t target.Target, err error) verdict {
	if e, ok := errors.AsType[*target.Error](err); ok {
		return judgeMalformed(e)
	}
	e, ok := errors.AsType[*cache.Error](err)
	if !ok {
		e = &cache.Error{}
	}
	name, what := t.Describe(), e.Error()
	absent := "not found: " + name + ": " + what
	retry := max(e.RetryAfter, time.Second)
	source := cmp.Or(e.Source, "the cache")
	said := strings.TrimPrefix(what, e.Source+": ")
	switch e.Reason {
	case cache.Purged, cache.Gone:
		if t.Kind == target.List || t.Kind == target.Latest {
			// Renovate takes 404 alone as "no such major version", and gives up on all of them at 410.
			return verdict{http.StatusNotFound, absentFor(e), absent, 0}
		}
		return verdict{http.StatusGone, absentFor(e), absent, 0}
	case cache.NotFound:
		return verdict{http.StatusNotFound, absentFor(e), absent, 0}
	case cache.NotCached:
		return verdict{http.StatusNotFound, "", absent, 0}
	case cache.Malformed:
		return verdict{http.StatusNotFound, malformedCaching, absent, 0}
	case cache.Denied:
		return verdict{http.StatusForbidden, "", name + ": denied: " + what, 0}
	case cache.Busy:
		again := "; try again in " + inSeconds(retry) + " s"
		if e.Source == "" { // the text says what there is too much of, or too little
			return verdict{http.StatusServiceUnavailable, "", name + ": " + what + again, retry}
		}
		return verdict{http.StatusServiceUnavailable, "", name + ": " + source + " is overloaded" + again + ": " + said, retry}
	case cache.Broken:
		if e.Source == "" { // no upstream is down: the text says what stands in the way
			return verdict{http.StatusBadGateway, "", name + ": " + what, retry}
		}
		return verdict{http.StatusBadGateway, "", name + ": " + source + " failed (upstream error); try again later: " + said, retry}
	case cache.Slow:
		return verdict{http.StatusGatewayTimeout, "", name + ": " + source + " timed out; try again later: " + said, retry}
	case cache.Mismatch:
		return verdict{http.StatusBadGateway, "", name + ": checksum mismatch, download discarded; do not disable verification, report this to the operator of the source: " + what, 0}
	default:
		return verdict{http.StatusInternalServerError, "", name + ": internal server error; see the proxy's log", 0}
	}
}

// absentFor returns how long an absence may be repeated: no longer than the cache does
// before it asks again, or the times would add up.
func absentFor(e *cache.Error) string {
	if e.RetryAfter > 0 && e.RetryAfter < time.Minute {
		return "max-age=" + strconv.Itoa(int(e.RetryAfter/time.Second))
	}
	return absentCaching
}

// judgeMalformed tells a name that cannot exist. 404 lets the go command go on
// with its list; 400 says that no module was meant at all.
func judgeMalformed(e *target.Error) verdict {
	if e.Foreign {
		return verdict{http.StatusBadRequest, malformedCaching, e.Error(), 0}
	}
	return verdict{http.StatusNotFound, malformedCaching, "not found: " + e.Error(), 0}
}

// fail answers with err, or aborts where the client has left.
func (x *exchange) fail(err error) {
	if x.gone() {
		x.abort(err)
		return
	}
	x.err = err
	v := judge(x.target, err)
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
	x.text(v.status, oneLine(strings.TrimPrefix(v.text, ": ")), caching) // some routes have no target to name
}

// refuse answers a request that names nothing, or must not be looked at.
func (x *exchange) refuse(status int, text string) {
	x.err = errors.New(text)
	x.Header()["Cache-Status"] = []string{"ringmod; fwd=bypass"}
	x.text(status, oneLine(text), noStore)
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
