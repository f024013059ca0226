// Package prober finds out whether a failed request is the fault of its source, or only of the requested module.
//
// A client's failure proves nothing: the path may be mistyped, or the repository deleted. It only triggers a test,
// which requests up to three samples: files that the source has supplied before, to this node or another. The
// source has a problem if all of them fail. The test is repeated until a sample or a client's request succeeds.
// Without a failure, nothing is sent. A test stops at a rejected login, and is then repeated rarely until the
// credentials change.
//
// The result is for the cluster's health. Packages outcomes and egress decide how requests back off and fail over.
//
// # Tests
//
// Each of these is tested separately:
//
//   - a proxy, with a .mod, .info or list;
//   - its zips, with the start of one, if two have failed while the proxy passes its test;
//   - a host to which a proxy redirects, with the start of a file that was redirected;
//   - on a code host, each --credentials entry, each URL with a path in --git-config, and the rest, with the
//     go-import page and the branches of a git repository.
//
// A test stops at the first sample that works, and is skipped if a request succeeds first. The 404s of path lookups
// (see package pkgpath) trigger none. A failed test is repeated with one sample after 5 s, growing to 30 s, or for a
// rejected login after a minute, doubling to an hour, however many clients fail meanwhile. Another node's success causes
// one early test. A host gets at most one test in 5 s, after a burst of six.
//
// A repository that needs no login is a sample only if no other is known. Git's credential helpers and included files can
// have a login for each repository, so without an entry, a 401 for a repository that has worked is tested on that repository.
//
// # Too few samples
//
// Samples survive a restart, but problems do not. A node with fewer than three samples also uses those of other nodes.
// A refusal of the only sample is reported as uncertain, because that may have been deleted.
//
// A configured source without samples is tested with the failed requests, if they point to a mistake in its
// configuration. A rejected login does, if the source has an entry or nothing has ever come from its host or list of
// proxies. In the latter case, so do refusals of versions of three unrelated modules, which are reported for only 90 s.
package prober

import (
	"cmp"
	"context"
	"crypto/sha256"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// maxSources limits the state, because clients choose the code hosts.
	maxSources = 1024
	// maxFailures limits the failed requests that are remembered for a source.
	maxFailures = 8
	// refusalDelay gives other requests time to make the test unnecessary, because refusals are common on a healthy day.
	refusalDelay = 5 * time.Second
	// passLifetime is the least time between a passed test and the next.
	passLifetime = 15 * time.Second
	// forgetAfter is how long a source matters after the last request, unless it is configured and certainly has a problem.
	forgetAfter = time.Hour

	// A host gets one test in hostInterval, after a burst, however many credentials are used for it.
	hostInterval = 5 * time.Second
	hostBurst    = 6
)

// Source is a proxy or a code host, as seen with one credential.
type Source struct {
	Host string
	// Name tells the sources of a host apart. It names the credential, such as the pattern of a --credentials entry.
	Name string
	// Zips marks the source that stands for a proxy's zips, which can come from a store that fails on its own.
	Zips bool
	// Route is the egress.Source of the list to which a proxy belongs. It is empty for other hosts.
	Route string
	// Configured is set if the operator has chosen the host. Otherwise a client may have made up its name.
	Configured bool
	// HasEntry is set if the operator has also chosen Name, so that it is not only what remains for an unexpected path.
	HasEntry bool
	// Request requests a sample, and discards it.
	Request func(context.Context, target.Target) Result
	// Fingerprint, if not nil, returns a hash of the credentials with which a file would now be requested. It is
	// polled while the source rejects them, so it must send nothing and run no command.
	Fingerprint func(context.Context, target.Target) [sha256.Size]byte
}

// Outcome classifies the result of a request. Of the failures, a greater one says more about the cause.
type Outcome uint8

// The outcomes.
const (
	Inconclusive  Outcome = iota // the request was throttled or canceled
	Supplied                     // the source has sent the file
	Obsolete                     // the file would now come from another source
	NotFound                     // a proxy lacks the file
	Refused                      // the host refuses it, and no login is involved
	NoAccess                     // the host refuses or hides it, and may have accepted the login
	Unavailable                  // the host has failed, or has not responded
	LoginRequired                // the host has demanded a login, and it is unknown whether it had got one
	LoginRejected                // the host has rejected the login itself
)

func (o Outcome) isFailure() bool { return o >= NotFound }

// isRefusal reports whether a healthy source gives this outcome for a module that does not exist.
func (o Outcome) isRefusal() bool { return o == NotFound || o == Refused || o == NoAccess }

// Result is the result of a request.
type Result struct {
	Outcome Outcome
	Detail  string // of a failure; it may name the module
}

// Sample is a file that is cheap to request.
type Sample struct {
	// Group is the file's module or repository. The files of related groups tend to disappear together.
	Group string
	File  target.Target
	// Anonymous marks a file that the host has supplied without a login, so that it proves nothing about the login.
	Anonymous bool
}

// Config configures a Prober.
type Config struct {
	Tables table.DB
	Peers  peersync.Cluster
	// IsPathLookup reports whether t only looks for the module of a package, so that the go command expects its failure.
	IsPathLookup func(t target.Target) bool
	// IsStored reports whether the cluster has stored a version of a module.
	IsStored func(path string) bool
	// CheckPath fails if a module's path must not be sent upstream.
	CheckPath func(ctx context.Context, path string) error
	Logger    *slog.Logger
}

// Prober tests the sources of one node. It is safe for concurrent use. A nil Prober tests and reports nothing.
type Prober struct {
	cfg       Config
	triggered work.Signal
	unsaved   work.Signal
	searches  *rate.Limiter // of the other nodes, for the samples of hosts that are not configured

	mu      sync.Mutex
	sources map[sourceID]*state
	dirty   map[sourceID]bool // the sources whose stored samples are outdated
}

type sourceID struct{ host, name string }

func (s Source) id() sourceID {
	if s.Zips {
		return sourceID{strings.ToLower(s.Host), s.Name + " (zips)"}
	}
	return sourceID{strings.ToLower(s.Host), s.Name}
}

// state is what is known about a source. Prober.mu guards it.
type state struct {
	source  Source // has only Host and Name until a request has used it
	limiter *rate.Limiter
	wake    work.Signal

	samples []Sample // the most recent first
	saved   time.Time
	used    time.Time // by the last client

	worked, failed time.Time // when a request last did
	firstFailed    time.Time // since it worked

	failures  []failure // since the last success
	successes uint64
	due       time.Time // when the next test may start
	passed    time.Time // when a test last found no problem
	watched   bool      // a goroutine runs its tests
	problem   *problem
	rejection rejection // since the last success
	// partial is set while the source works, except for the failures with mayHaveOwnLogin. Only those are tested then.
	partial bool
}

type failure struct {
	Sample

	outcome Outcome
	// mayHaveOwnLogin marks a 401 for a repository that has worked, if git has chosen the login. Its helpers can
	// have one for each repository, so the success of another does not disprove the failure.
	mayHaveOwnLogin bool
}

// New returns a Prober with the samples that are stored in cfg.Tables.
func New(cfg Config) *Prober {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	p := &Prober{
		cfg: cfg, triggered: work.NewSignal(), unsaved: work.NewSignal(), searches: rate.NewLimiter(1, 10),
		sources: map[sourceID]*state{}, dirty: map[sourceID]bool{},
	}
	p.load()
	return p
}

// Run tests sources and saves samples until ctx ends.
func (p *Prober) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { p.keepSaving(ctx) })
	for work.Await(ctx, p.triggered) {
		p.mu.Lock()
		for _, s := range p.sources {
			if s.needsTest() && !s.watched {
				s.watched = true
				tasks.Go(func() { p.watch(ctx, s) })
			}
		}
		p.mu.Unlock()
	}
	return nil
}

// Supplied records that a source has answered a request for a file of sample's group. That ends its problem.
func (p *Prober) Supplied(source Source, sample Sample) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.use(source)
	loginMatters := s.hasFailure(LoginRejected) || slices.ContainsFunc(s.samples, needsLogin)
	if sample.Anonymous && loginMatters {
		return
	}
	p.addSample(s, sample)
	p.succeed(s, sample.Group)
}

// Failed records the failure of a client's request, and schedules a test.
func (p *Prober) Failed(source Source, request Sample, outcome Outcome) {
	if p == nil || !outcome.isFailure() {
		return
	}
	f := failure{Sample: request, outcome: outcome}
	isExpected := p.isExpected(f)
	isGitsLogin := outcome.isLoginFailure() && !source.HasEntry
	isStored := isGitsLogin && p.cfg.IsStored(request.File.Path)
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.use(source)
	if isExpected {
		return
	}
	f.mayHaveOwnLogin = isStored || (isGitsLogin && slices.ContainsFunc(s.samples, func(old Sample) bool { return old.Group == f.Group }))
	s.failed = time.Now()
	if len(s.failures) == 0 {
		s.firstFailed = s.failed
	}
	due := s.failed
	if outcome.isRefusal() {
		due = due.Add(refusalDelay)
	}
	if earliest := s.passed.Add(passLifetime); due.Before(earliest) {
		due = earliest
	}
	if !s.needsTest() || (s.problem == nil && due.Before(s.due)) {
		s.due = due
		s.wake.Notify()
	}
	s.failures = slices.DeleteFunc(s.failures, func(old failure) bool { return old.Group == f.Group })
	s.failures = append(s.failures[max(0, len(s.failures)-maxFailures+1):], f)
	if !s.watched {
		p.triggered.Notify()
	}
}

// isExpected reports whether f also happens with a healthy source, and fails no command.
func (p *Prober) isExpected(f failure) bool {
	return f.outcome != LoginRejected && p.cfg.IsPathLookup(f.File)
}

// use returns the state of a source that a client needs.
func (p *Prober) use(source Source) *state {
	s := p.stateOf(source.id())
	s.source, s.used = source, time.Now()
	return s
}

// stateOf returns the state of a source, which it adds if necessary.
func (p *Prober) stateOf(id sourceID) *state {
	if s := p.sources[id]; s != nil {
		return s
	}
	if len(p.sources) >= maxSources {
		p.forgetOne()
	}
	s := &state{source: Source{Host: id.host, Name: id.name}, wake: work.NewSignal(), limiter: rate.NewLimiter(rate.Every(hostInterval), hostBurst)}
	for other, known := range p.sources {
		if other.host == id.host {
			s.limiter = known.limiter
		}
	}
	p.sources[id] = s
	return s
}

// forgetOne removes the least recently used source, preferably one that has supplied nothing.
func (p *Prober) forgetOne() {
	s := slices.MinFunc(slices.Collect(maps.Values(p.sources)), func(a, b *state) int {
		return cmp.Or(cmp.Compare(min(len(a.samples), 1), min(len(b.samples), 1)), a.used.Compare(b.used))
	})
	p.clear(s)
	delete(p.sources, s.source.id())
	if len(s.samples) > 0 {
		p.markDirty(s)
	}
}

// needsTest waits for a second failed zip, because they cost a proxy more, and its policy may refuse one.
func (s *state) needsTest() bool {
	if s.source.Zips {
		return len(s.failures) > 1
	}
	return len(s.failures) > 0
}

func (s *state) hasFailure(outcome Outcome) bool {
	return slices.ContainsFunc(s.failures, func(f failure) bool { return f.outcome == outcome })
}

// succeed forgets the failures that a success for group disproves.
func (p *Prober) succeed(s *state, group string) {
	s.worked = time.Now()
	remaining := sliceutil.Filter(s.failures, func(f failure) bool { return f.mayHaveOwnLogin && f.Group != group })
	if len(remaining) == 0 || !s.partial {
		p.clear(s)
	}
	s.failures, s.partial = remaining, len(remaining) > 0
}

// clear forgets the failures and the problem of a source, which also ends its tests.
func (p *Prober) clear(s *state) {
	if s.problem != nil {
		p.cfg.Logger.Info("source is no longer reported", "upstream", s.source.Host, "entry", s.source.Name)
	}
	if len(s.failures) > 0 {
		s.wake.Notify()
	}
	if s.rejection.count > 0 { // failures that outlast a success must not wait for the end of the backoff
		s.rejection, s.due = rejection{}, time.Now()
	}
	s.failures, s.problem, s.partial = nil, nil, false
	s.successes++
}
