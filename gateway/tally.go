package gateway

import (
	"errors"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/plain"
	"github.com/ringmod/ringmod/internal/target"
)

// Tally is how the requests of clients went since the start.
type Tally struct {
	Requests  uint64    // finished, but for those that clients broke off and those of supervisors
	Failures  uint64    // of them, answered with a status from 500 on or cut off
	LastError string    // why the last of these failed, one line
	Failed    time.Time // when that was
}

// failure is the last one.
type failure struct {
	text string
	at   time.Time
}

// tally counts for Tally.
type tally struct {
	requests, failures atomic.Uint64
	last               atomic.Pointer[failure]
}

// Tally returns how requests went until now.
func (g *Gateway) Tally() Tally {
	t := Tally{Requests: g.tally.requests.Load(), Failures: g.tally.failures.Load()}
	if last := g.tally.last.Load(); last != nil {
		t.LastError, t.Failed = last.text, last.at
	}
	return t
}

// count notes a finished request.
func (t *tally) count(x *exchange) {
	if x.kind == kindHealth || x.kind == kindAPI || x.kind == kindVulnDB || x.kind == kindUI || x.abandoned() {
		return
	}
	if (x.status >= http.StatusInternalServerError || x.aborted) && !isHostProbe(x.target) {
		t.last.Store(&failure{x.failureText(), time.Now()})
		t.failures.Add(1)
	}
	t.requests.Add(1)
}

// isGuess reports whether t asks for versions of a bare host. Go commands do that for each package that they look for,
// beside the longer names, and build without an answer.
func isHostProbe(t target.Target) bool {
	switch t.Kind {
	case target.List, target.Latest, target.Info, target.Query:
		return !strings.Contains(t.Path, "/")
	default:
		return false
	}
}

// failure tells what was asked for and why that failed.
func (x *exchange) failureText() string {
	text := http.StatusText(x.status)
	if x.err != nil {
		text = errorWithCause(x.err)
	}
	if x.target.Path != "" {
		text = x.target.Describe() + ": " + text
	}
	return plain.Line(text, maxErrorText)
}

// brokenOff reports whether the client has left before the end, or has taken nothing for too
// long. A write can fail before the request's context has ended.
func (x *exchange) abandoned() bool {
	if x.status == statusClientGone || x.aborted && x.clientGone() {
		return true
	}
	op, ok := errors.AsType[*net.OpError](x.err)
	return ok && x.aborted && op.Op != "read" &&
		(errors.Is(op, errBroken) || errors.Is(op, errReset) || errors.Is(op, os.ErrDeadlineExceeded))
}
