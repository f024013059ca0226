package upstream

import (
	"context"
	"errors"
	"fmt"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/source/prober"
	"github.com/ringmod/ringmod/internal/target"
)

// This file writes the outcome of each request for a module file to the record of its source, and tells the prober.

// The causes of an error with reason Denied that may be due to the credentials.
var (
	errUnauthorized   = errors.New("status 401")
	errLoginForbidden = errors.New("status 403 for a request with credentials")
)

// errNotAFile is the cause of the error for a successful response that is something else, such as a sign-in page.
var errNotAFile = errors.New("not the requested kind of file")

// nameEntries identifies each entry of a list in the records. One host can have several, with different credentials.
func nameEntries(list []entry, flag string, route egress.Source) {
	for i := range list {
		list[i].id, list[i].route = flag, route
		if i > 0 {
			list[i].id = fmt.Sprintf("entry %d of %s", i+1, flag)
		}
	}
}

func (c *Client) recordOf(e entry) *outcomes.Record {
	return c.cfg.Hosts.Outcomes().Of(e.sourceName())
}

// fetchRecorded is like fetchEntry, but records the outcome. If hasNext is set, it does not repeat
// a request that has just produced wrong content.
func (c *Client) fetchRecorded(ctx context.Context, e entry, hasNext bool, t target.Target, v Validators, o cacheapi.Options) (*Response, *cacheapi.Error) {
	delivery := &outcomes.Delivery{Record: c.recordOf(e), File: e.id + " " + t.String(), HasAlternative: hasNext}
	if err := delivery.Skip(); err != nil {
		return nil, err
	}
	resp, err := c.fetchEntry(ctx, e, t, v, o)
	if err != nil && errors.Is(err, errFalseNotFound) && !t.Kind.Immutable() { // a mirror reports a mistyped host as unreachable
		err.Mistyped = true
	}
	isEvidence := ctx.Err() == nil && (err == nil || o.May(purpose.CountAgainstHost))
	if e.kind == proxyEntry && isEvidence {
		c.record(e, t, resp, err, o)
	}
	if err == nil {
		resp.Delivery = delivery
	} else if errors.Is(err, errNotAFile) && !pkgpath.Possible(t) { // some servers have a web page for each path that is no module
		delivery.Refuse(broken(err.Source, nil, "%s: %s", t.Describe(), err.Text))
	}
	return resp, err
}

// record notes the result of a request to the proxy e. A route probe is for a module that does not exist.
func (c *Client) record(e entry, t target.Target, resp *Response, err *cacheapi.Error, o cacheapi.Options) {
	r := c.recordOf(e)
	if err == nil || err.Reason.Missing() {
		r.Clear(outcomes.Errors, "")
	}
	switch {
	case err == nil:
		if o.May(purpose.ProvideSample) {
			c.noteSupplied(e, t, resp)
		}
	case !o.May(purpose.RaiseAlarm):
	case o.IsPrefetch() && err.Reason.Missing():
	default:
		if outcomeOf(err) == prober.Unavailable && !err.Mistyped {
			r.Note(outcomes.Event{Kind: outcomes.Errors, Module: t.Path, Err: err})
		}
		c.noteFailure(e, t, err)
	}
}
