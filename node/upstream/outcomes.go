package upstream

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/cluster/egress"
	"github.com/ringmod/ringmod/internal/cluster/outcomes"
	"github.com/ringmod/ringmod/internal/config/authcmd"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/target"
)

// This file writes the outcome of each request for a module file to the record of its source.

// sampleInterval is the time between tests of a proxy that keeps failing them. Many bad logins can lock an account.
const sampleInterval = 30 * time.Second

// The causes of an error with reason Denied that may be due to the credentials.
var (
	errUnauthorized   = errors.New("status 401")
	errLoginForbidden = errors.New("status 403 for a request with credentials")
)

// errNotAFile is the cause of the error for a successful response that is something else, such as a sign-in page.
var errNotAFile = errors.New("not the requested kind of file")

// sample is a small file that a proxy has served. Requesting it again tells a problem with the proxy
// from one with the modules that clients happen to want.
type sample struct {
	target target.Target
	tested time.Time
}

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
func (c *Client) fetchRecorded(ctx context.Context, e entry, hasNext bool, t target.Target, v Validators, o call.Options) (*Response, *cacheapi.Error) {
	delivery := &outcomes.Delivery{Record: c.recordOf(e), File: e.id + " " + t.String(), HasAlternative: hasNext}
	if err := delivery.Skip(); err != nil {
		return nil, err
	}
	resp, err := c.fetchEntry(ctx, e, t, v, o)
	isEvidence := (ctx.Err() == nil || o.Probe) && (err == nil || !o.Completion)
	if e.kind == proxyEntry && isEvidence {
		c.record(e, t, err, o.Probe)
	}
	if err == nil {
		resp.Delivery = delivery
	} else if errors.Is(err, errNotAFile) && !pkgpath.Possible(t) { // some servers have a web page for each path that is no module
		delivery.Refuse(broken(err.Source, nil, "%s: %s", t.Describe(), err.Text))
	}
	return resp, err
}

// record notes the result of a request to the proxy e. A probe is for a module that does not exist.
func (c *Client) record(e entry, t target.Target, err *cacheapi.Error, isProbe bool) {
	r := c.recordOf(e)
	if err == nil || err.Reason.Missing() {
		r.Clear(outcomes.Errors, "")
	}
	switch {
	case err == nil && !isProbe:
		r.Clear(outcomes.LoginRejected, e.id)
		r.Clear(outcomes.OnlyNotFound, "")
		if t.Kind == target.Zip {
			t, _ = t.Sibling(target.Mod)
		}
		e.source.sample.Store(&sample{target: t})
	case err == nil, errors.Is(err, context.Canceled):
	case isLoginFailure(err) && !isProbe:
		// A 403 may also come from a policy for one module.
		r.Note(outcomes.Event{Kind: outcomes.LoginRejected, Subject: e.id, Route: string(e.route), Module: t.Path, Certain: !errors.Is(err, errLoginForbidden)})
	case err.Reason == cacheapi.Broken, err.Reason == cacheapi.Slow:
		r.Note(outcomes.Event{Kind: outcomes.Errors, Module: t.Path, Certain: isProbe, Err: err})
	}
}

func isLoginFailure(err error) bool {
	_, commandFailed := errors.AsType[*authcmd.Error](err)
	return commandFailed || errors.Is(err, errUnauthorized) || errors.Is(err, errLoginForbidden)
}

// testSample requests the sample of a proxy that has refused a login or seems to have lost its modules.
// That confirms the problem, or ends it without a client's request.
func (c *Client) testSample(ctx context.Context, e entry) {
	r, s := c.recordOf(e), e.source.sample.Load()
	login, isRefused := r.Problem(outcomes.LoginRejected, e.id)
	missing, _ := r.Problem(outcomes.OnlyNotFound, "")
	isDue := s != nil && time.Since(s.tested) >= sampleInterval
	if !isDue || (!isRefused && !missing.Certain) {
		return
	}
	e.source.sample.Store(&sample{s.target, time.Now()})
	ctx, cancel := context.WithTimeout(ctx, stallProbeTimeout)
	defer cancel()
	resp, err := c.fetchRecorded(ctx, e, false, s.target, Validators{}, call.Options{SkipThrottled: true})
	if err == nil {
		_ = resp.Body.Close()
	} else if isRefused && isLoginFailure(err) {
		login.Certain = true
		r.Note(login.Event)
	}
}
