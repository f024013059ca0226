package gateway

import (
	"cmp"
	"context"
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/gateway/authz"
	"github.com/ringmod/ringmod/gateway/readahead"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

const forwardedFor = "X-Forwarded-For"

// client identifies the sender of a request. It contains no secret, and nothing that the sender can choose freely.
type client struct {
	reader string // the token's name; empty without a known token, and before Gateway.authorize
	remote string // the IP address; see Config.TrustedProxies
	local  bool   // see Config.IsLocal
}

func (x *exchange) sender() authz.Client { return authz.Client{Header: x.r.Header, Local: x.local} }

// id is the form in which nodes know c.
func (c client) id() queuing.Client { return queuing.ClientNamed(c.reader + "\n" + c.remote) }

// fetchContext returns the context for a call that may fetch for the client. Hits in memory do not pay for it.
func (x *exchange) fetchContext() context.Context {
	ctx, op := queuing.Start(x.r.Context(), x.id(), nil)
	x.fetches = append(x.fetches, op)
	return ctx
}

// queueTime returns how long the request has waited in queues.
func (x *exchange) queueTime() (total time.Duration) {
	for _, op := range x.fetches {
		total += op.QueueTime()
	}
	return total
}

// throttledBy returns a host whose rate limit has delayed the request, or "".
func (x *exchange) throttledBy() (host string) {
	for _, op := range x.fetches {
		host = cmp.Or(op.ThrottledBy(), host)
	}
	return host
}

// readaheadClient identifies a go command. It subdivides x.client by credentials and by an unverified
// X-Forwarded-For header, which separates the commands behind a proxy that is not trusted.
func (x *exchange) readaheadClient() readahead.Client {
	c := readahead.Client{Credentials: x.r.Header.Get("Authorization"), Local: x.local, Queue: x.id()}
	h := xxhash.New()
	add := func(values ...string) {
		for _, value := range values {
			_, _ = h.WriteString(value)
			_, _ = h.WriteString("\n")
		}
	}
	add(x.reader, x.remote, c.Credentials, strconv.FormatBool(x.local))
	if x.unverifiedHops {
		add(x.r.Header[forwardedFor]...)
	}
	c.ID = h.Sum64()
	if x.r.ProtoMajor == 1 { // Conn must identify a connection that carries one request at a time
		c.Conn = xxhash.Sum64String(x.r.RemoteAddr)
	}
	return c
}
