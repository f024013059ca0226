package route

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/fault"
)

// After a node fails, the requests that were waiting for it are retried after a random delay in
// this range, so that they do not all arrive together.
const (
	minRetryDelay = 50 * time.Millisecond
	maxRetryDelay = 250 * time.Millisecond
)

// maxFileTimeouts limits how many regions are tried for a file that times out although upstream is
// reachable.
const maxFileTimeouts = 2

// ErrStop is returned by the callback of Failover.Run to stop the failover. Run then returns an
// error based on the previous attempts.
var ErrStop = errors.New("the request may not be forwarded")

// failure classifies a coordinator's error by whether another coordinator could succeed.
type failure uint8

const (
	// final: every coordinator would return the same result, or retrying is not allowed. This
	// includes "not found", and rate limiting unless another coordinator has another proxy.
	final failure = iota
	// nodeFailure: the node is down, is overloaded or has no upstream for the module. Another node may succeed.
	nodeFailure
	// routeFailure: the node cannot reach upstream. Another node may succeed.
	routeFailure
	// fileFailure: upstream failed or refused this file, or the node runs an older release that
	// does not report route failures. Another region may have a different mirror, address or
	// credentials.
	fileFailure
	// addressFailure: the first failure of a proxy to supply a zip or the right .mod. A filter or the proxy's object store may
	// refuse only this node's address, so one more node is tried.
	addressFailure
	// throttled: a proxy is rate limiting requests. Only a coordinator with another proxy may be tried.
	throttled
)

func classify(ctx context.Context, c Coordinator, err error) failure {
	e, responded := errors.AsType[*cacheapi.Error](err)
	switch {
	case err == nil, isLocal(ctx, err):
		return final
	case !responded && c.Self:
		return final
	case !responded, e.Reason == cacheapi.NotCached, errors.Is(err, privacy.ErrOtherNode):
		return nodeFailure
	case !c.Self && e.Reason == cacheapi.Internal:
		return nodeFailure
	case !c.Self && e.Reason == cacheapi.Busy && e.Source == c.ID: // the node is busy, not its upstream
		return nodeFailure
	case e.Unreachable:
		return routeFailure
	case e.Reason == cacheapi.Broken, e.Reason == cacheapi.Slow, e.Reason == cacheapi.Denied:
		return fileFailure
	}
	return final
}

// isFromProxy reports whether a proxy has caused e. Version control has its own second node.
func isFromProxy(e *cacheapi.Error) bool {
	return e.Source != "" && e.Source != "direct" && !e.SourceIsNode
}

// mayBeDueToAddress reports whether err means that a proxy has refused the zip t, or sent something else for a zip or .mod.
func mayBeDueToAddress(ctx context.Context, t target.Target, err error) bool {
	e, responded := errors.AsType[*cacheapi.Error](err)
	if !responded || isLocal(ctx, err) || e.Unreachable || !isFromProxy(e) {
		return false
	}
	if e.Reason == cacheapi.Mismatch {
		return t.Kind == target.Zip || t.Kind == target.Mod
	}
	return t.Kind == target.Zip && (e.Reason == cacheapi.Denied || e.Reason == cacheapi.Broken)
}

// isLocal reports whether err is a local disk error or ctx is done, so no other source can help.
func isLocal(ctx context.Context, err error) bool {
	return errors.Is(err, fault.ErrDisk) || ctx.Err() != nil
}

// Failover tries the coordinators of an object in order. If this node is not among them, it is
// tried last.
type Failover struct {
	Peers     Peers  // nil without a cluster
	NoSource  bool   // this node has neither an upstream nor an archive
	Offline   bool   // this node has no upstream, so unresponsive nodes are tried a second time
	OnFailure func() // called when another node is skipped or fails, or a fetch is interrupted for a copy; may be nil
	// IsAwaited, if set, reports whether a client of this node waits for the result. Only then is an
	// attempt abandoned for another region. It may be called concurrently.
	IsAwaited func() bool
	Log       *slog.Logger
}

func (f Failover) isAwaited() bool { return f.IsAwaited != nil && f.IsAwaited() }

func (f Failover) count() {
	if f.OnFailure != nil {
		f.OnFailure()
	}
}

// Attempt gets an object from one coordinator.
type Attempt func(context.Context, Coordinator) error

// First returns the coordinator to try first.
func (f Failover) First(t target.Target) Coordinator { return f.candidates(t)[0] }

func (f Failover) candidates(t target.Target) []Coordinator {
	var all []Coordinator
	if f.Peers != nil {
		all = slices.Clone(f.Peers.Coordinators(t))
	}
	if f.NoSource {
		all = slices.DeleteFunc(all, isSelf)
	}
	if !slices.ContainsFunc(all, isSelf) {
		all = append(all, Coordinator{Self: true})
	}
	return all
}

func isSelf(c Coordinator) bool { return c.Self }

// Run calls try for the given coordinator, and then for others until a result is final. If none is,
// it returns the most informative error: an upstream failure, or else the error of this node.
//
// The list of coordinators is rebuilt only after a route failure, which changes their order.
// Otherwise it is kept, because nodes notice a dead coordinator at different times and would choose
// different replacements.
func (f Failover) Run(ctx context.Context, t target.Target, first Coordinator, try Attempt) error {
	a := attempts{Failover: f, target: t, list: f.candidates(t), regions: map[region]failure{}}
	for c, ok := first, true; ok; c, ok = a.next() {
		throttledBy, err := a.tryUnlessThrottled(ctx, c, try)
		if errors.Is(err, ErrStop) {
			return a.result()
		}
		if throttledBy != "" {
			a.avoid(ctx, c, throttledBy, err)
			continue
		}
		kind := classify(ctx, c, err)
		if mayBeDueToAddress(ctx, t, err) { // even wrong content, because another region's mirror may differ
			kind = addressFailure
			if a.fileFailed {
				kind = fileFailure
			}
		}
		if kind == final && c.Far && cacheapi.ReasonOf(err).Missing() {
			return a.confirmAbsence(ctx, err, try)
		}
		if kind == final {
			return err
		}
		a.record(ctx, c, kind, err)
	}
	if c, ok := a.interrupted(); ok {
		err := try(ctx, c)
		switch kind := classify(ctx, c, err); {
		case errors.Is(err, ErrStop):
		case kind == final:
			return err
		default:
			a.record(ctx, c, kind, err)
		}
	}
	if f.Offline && a.upstreamErr == nil {
		for _, c := range a.unresponsive { // retry them, because they may only have been slow
			if err := try(ctx, c); classify(ctx, c, err) != nodeFailure {
				return err
			}
		}
	}
	return a.result()
}

// region identifies a coordinator's region. The zero value is this node's.
type region struct {
	far  bool
	name string
}

func (c Coordinator) region() region { return region{c.Far, c.Region} }

// attempts is the state of one Run.
type attempts struct {
	Failover

	target       target.Target
	list         []Coordinator
	tried        []Coordinator
	unresponsive []Coordinator
	checks       map[string]<-chan bool // health checks by node ID; each yields one result
	regions      map[region]failure     // kind of the last upstream failure in each region

	throttling []string      // proxies that are rate limiting requests
	waiting    []Coordinator // they were left while they waited for one of those
	stalled    []Coordinator // their route timed out, or they gave up a stuck request

	fileFailed   bool
	fileTimeouts int
	timedOut     bool // an upstream request has already timed out
	upstreamErr  *cacheapi.Error
	regionErr    *cacheapi.Error // the last upstream failure in this region
	ownErr       error
}

// next returns the best coordinator that is still worth trying.
func (a *attempts) next() (Coordinator, bool) {
	for _, c := range a.list {
		failed, hasFailed := a.regions[c.region()]
		switch {
		case a.fileTimeouts == maxFileTimeouts:
			return Coordinator{}, false
		case a.wasTried(c), slices.ContainsFunc(a.waiting, c.is), failed == fileFailure, !a.avoidsProxies(c, a.throttling):
		case c.Failing && (hasFailed || a.timedOut):
			// Skip c: it reports that it cannot reach upstream, and either a fetch in its region
			// has already failed or an upstream request has timed out.
		case a.checks[c.ID] != nil && !<-a.checks[c.ID], a.isDown(c):
			a.tried, a.unresponsive = append(a.tried, c), append(a.unresponsive, c)
			a.count()
		default:
			return c, true
		}
	}
	return Coordinator{}, false
}

// confirmAbsence repeats a request in this region if another region's "not found" came from a mirror
// that this region does not use.
func (a *attempts) confirmAbsence(ctx context.Context, missing error, try Attempt) error {
	if e := cacheapi.Details(missing); e.Assumed || !a.Peers.HasOtherMirror(e.Source) {
		return missing
	}
	for _, c := range a.list {
		if c.Far || c.Failing || a.wasTried(c) || a.regionErr != nil {
			continue
		}
		err := try(ctx, c)
		kind := classify(ctx, c, err)
		if kind == final {
			return err
		}
		a.record(ctx, c, kind, err)
	}
	if a.target.Kind.Sumdb() { // all mirrors relay the same database
		return missing
	}
	result := absence.Combine(cmp.Or(a.regionErr, errOwnMirror), missing)
	result.Unreachable = false // a gateway must not ask the other region again
	return result
}

var errOwnMirror = &cacheapi.Error{Reason: cacheapi.Broken, Text: "another region's upstream does not have it, and that of this region cannot be reached"}

// isDown reports whether c has become unusable since it was listed.
func (a *attempts) isDown(c Coordinator) bool {
	return !c.Self && !a.Peers.Usable(c.ID)
}

func (a *attempts) wasTried(c Coordinator) bool {
	return slices.ContainsFunc(a.tried, c.is)
}

// is reports whether c and other are the same node.
func (c Coordinator) is(other Coordinator) bool { return (c.Self && other.Self) || c.ID == other.ID }

func (a *attempts) record(ctx context.Context, c Coordinator, kind failure, err error) {
	a.tried = append(a.tried, c)
	if c.Self {
		a.ownErr = err
	} else {
		a.count()
		a.Log.DebugContext(ctx, "coordinator request failed", "key", a.target.String(), "peer", c.ID, "err", err)
	}
	e, responded := errors.AsType[*cacheapi.Error](err)
	if kind != nodeFailure {
		a.regions[c.region()], a.timedOut = kind, a.timedOut || e.Reason == cacheapi.Slow
		if !c.Far {
			a.regionErr = e
		}
		if kind == fileFailure && e.Reason == cacheapi.Slow {
			a.fileTimeouts++
		}
		if isAboutFile := kind != routeFailure; isAboutFile || !a.fileFailed {
			a.upstreamErr, a.fileFailed = e, isAboutFile
		}
	}
	if kind == routeFailure {
		if e.Reason == cacheapi.Slow {
			a.stalled = append(a.stalled, c)
		}
		a.list = a.candidates(a.target)
	}
	if responded {
		return
	}
	others := slices.DeleteFunc(slices.Clone(a.list), a.wasTried)
	if errors.Is(err, wire.ErrSilent) {
		a.unresponsive = append(a.unresponsive, c)
		a.checkHealth(ctx, others)
	}
	if len(others) > 0 && !others[0].Self {
		_ = work.Sleep(ctx, minRetryDelay+rand.N(maxRetryDelay-minRetryDelay))
	}
}

// interrupted returns a coordinator that was left for another region although it could still succeed: one that was
// waiting for a throttled proxy, or one that gave up a stuck request while its route works.
func (a *attempts) interrupted() (Coordinator, bool) {
	if len(a.waiting) > 0 {
		return a.waiting[0], true
	}
	if len(a.stalled) == 0 || a.otherRegions() == nil {
		return Coordinator{}, false
	}
	current := a.candidates(a.target)
	for _, c := range a.stalled {
		if slices.ContainsFunc(current, func(now Coordinator) bool { return now.is(c) && now.ID != "" && !now.Failing }) {
			return c, true
		}
	}
	return Coordinator{}, false
}

// checkHealth checks nodes concurrently, so that several unresponsive ones cost only one timeout.
func (a *attempts) checkHealth(ctx context.Context, nodes []Coordinator) {
	if a.checks != nil {
		return
	}
	a.checks = make(map[string]<-chan bool, len(nodes))
	for _, c := range slices.DeleteFunc(slices.Clone(nodes), isSelf) {
		result := make(chan bool, 1)
		a.checks[c.ID] = result
		go func() {
			healthy := false
			defer func() { result <- healthy }()
			defer work.Recover(ctx, a.Log, "checking peer health", nil, "peer", c.ID)
			healthy = a.Peers.Answers(ctx, c.ID)
		}()
	}
}

// result returns the error after all attempts have failed. It keeps the error's Unreachable flag,
// which lets a gateway try another region, only if no other region had an upstream failure.
func (a *attempts) result() error {
	if a.upstreamErr == nil {
		return cmp.Or(a.ownErr, fault.NotCached(a.target))
	}
	_, own := a.regions[region{}]
	onlyOwnRegion := own && len(a.regions) == 1
	if !a.upstreamErr.Unreachable || onlyOwnRegion {
		return a.upstreamErr
	}
	e := *a.upstreamErr
	e.Unreachable = false
	return &e
}
