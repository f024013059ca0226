package prober

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// testTimeout is long, because a source that is slow can answer.
	testTimeout = 70 * time.Second
	// nextSampleAfter is how long a test waits for one sample before it also requests the next.
	nextSampleAfter = 10 * time.Second
	// doubtLifetime is how long a refusal by a source that has never supplied anything counts. It is too short for an alert.
	doubtLifetime = 90 * time.Second
)

// repeatBackoff spaces the tests of a source that keeps failing them. See also loginBackoff.
var repeatBackoff = work.Backoff{Min: 5 * time.Second, Max: 30 * time.Second}

// problem is the result of a failed test.
type problem struct {
	Result

	since  time.Time
	tested int // the number of files
	// uncertain is set if the files may only have been deleted, or may never have existed.
	uncertain bool
	unproven  bool // the source has never supplied anything
}

// watch tests a source for as long as it has failures.
func (p *Prober) watch(ctx context.Context, s *state) {
	for round := 0; p.awaitTest(ctx, s); round++ {
		start := time.Now()
		p.test(ctx, s, round)
		p.mu.Lock()
		if len(s.failures) == 0 {
			round = -1
		} else if next := start.Add(repeatBackoff.Ceiling(round)); s.due.Before(next) {
			s.due = next
		}
		p.mu.Unlock()
	}
}

// awaitTest waits until a test of s is due and its host's limit allows it. It returns false if none is needed any more.
func (p *Prober) awaitTest(ctx context.Context, s *state) bool {
	for admitted := false; ctx.Err() == nil; {
		p.checkCredentials(ctx, s)
		p.checkPeers(ctx, s)
		p.mu.Lock()
		if s.isForgotten() {
			p.clear(s)
		}
		delay, needed := time.Until(s.due), s.needsTest()
		if s.rejection.count > 0 {
			delay = min(delay, credentialsPoll)
		}
		s.watched = needed
		p.mu.Unlock()
		switch {
		case !needed:
			return false
		case delay > 0:
			work.AwaitFor(ctx, s.wake, delay)
		case admitted:
			return true
		default:
			admitted = s.limiter.Wait(ctx) == nil
		}
	}
	return false
}

// isForgotten reports whether clients have stopped failing at a source that the operator need not repair for its own sake.
func (s *state) isForgotten() bool {
	idle := time.Since(s.failed)
	switch p := s.problem; {
	case p != nil && p.unproven && p.uncertain: // if the modules do not exist, no test can pass
		return idle > doubtLifetime
	case p != nil && s.source.Configured && !p.unproven && !p.uncertain && !s.partial:
		return false
	}
	return idle > forgetAfter
}

// test runs one test, and applies its result unless a client's request has succeeded meanwhile.
func (p *Prober) test(ctx context.Context, s *state, round int) {
	p.mu.Lock()
	source, successes, before, failures := s.source, s.successes, s.problem, slices.Clone(s.failures)
	awaitsProxy := source.Zips && before == nil && !p.proxyWorks(s)
	p.mu.Unlock()
	if awaitsProxy {
		return
	}
	start := time.Now()
	files, proven := p.filesFor(ctx, s)
	var login rejection
	if len(files) > 0 { // before the requests, so that a change during them is noticed
		login = rejection{file: files[0].File, fingerprint: source.fingerprint(ctx, files[0].File)}
	}
	results := p.request(ctx, source, inTestOrder(files, failures, round), before)

	p.mu.Lock()
	defer p.mu.Unlock()
	if ctx.Err() != nil || s.successes != successes {
		return
	}
	worst, working, complete := summarize(results)
	works := working != nil
	p.removeSamples(s, func(sample Sample) bool {
		outcome := results[sample].Outcome
		return outcome == Obsolete || (works && outcome.isRefusal())
	})
	found := &problem{Result: worst, since: time.Now(), tested: len(files), unproven: !proven}
	found.uncertain = worst.Outcome.isRefusal() && (!proven || len(files) == 1)
	isDisproved := !worst.Outcome.isFailure() || (s.partial && worst.Outcome.isRefusal())
	isRejected := !works && worst.Outcome.isLoginFailure()
	if isRejected {
		s.noteRejection(login, start)
	}
	switch {
	case works:
		s.passed = time.Now()
		p.succeed(s, working.Group)
	case !complete && !isRejected:
	case isDisproved, found.uncertain && !source.Configured:
		s.passed = time.Now()
		p.clear(s)
	case before != nil:
		found.since = before.since
		s.problem = found
	default:
		s.problem = found
		p.cfg.Logger.WarnContext(ctx, "source has failed its test", "upstream", source.Host, "entry", source.Name, "err", worst.Detail)
	}
}

// proxyWorks reports whether the proxy of a source with Zips has supplied another file since its zips began to fail.
func (p *Prober) proxyWorks(zips *state) bool {
	proxy := p.sources[sourceID{zips.source.id().host, zips.source.Name}]
	return proxy != nil && proxy.problem == nil && proxy.worked.After(zips.firstFailed)
}

// filesFor returns the files for a test of s, or none if its failures need no test. proven is set if they have worked before.
func (p *Prober) filesFor(ctx context.Context, s *state) (files []Sample, proven bool) {
	p.mu.Lock()
	source, isFirst, failures := s.source, s.problem == nil, slices.Clone(s.failures)
	partial, isRejected := s.partial, s.hasFailure(LoginRejected)
	p.mu.Unlock()

	unexpected := sliceutil.Filter(failures, func(f failure) bool { return !p.isExpected(f) }) // by now, the module of a path lookup may be stored
	switch {
	case partial:
		files = unrelated(sliceutil.Filter(failures, func(f failure) bool { return f.mayHaveOwnLogin }))
		return files[:min(len(files), maxSamples)], true
	case isFirst && len(unexpected) == 0:
		return nil, false
	}
	files = p.samplesOf(ctx, s, isFirst)
	if isRejected {
		files = sliceutil.Filter(files, needsLogin)
	}
	if len(files) == 0 {
		return p.substitutes(source, failures), false
	}
	return files, true
}

// substitutes returns the failed requests with which to test a source that has never supplied anything. There are
// none unless they point to a mistake in its configuration rather than in the requests.
func (p *Prober) substitutes(source Source, failures []failure) []Sample {
	if !source.Configured || source.Zips {
		return nil
	}
	isAlone := !p.hasWorkingNeighbor(source)
	if i := slices.IndexFunc(failures, func(f failure) bool { return f.outcome == LoginRejected }); i >= 0 && (source.HasEntry || isAlone) {
		return []Sample{failures[i].Sample}
	}
	// A typo rarely comes with a version.
	versions := unrelated(sliceutil.Filter(failures, func(f failure) bool { return f.outcome.isRefusal() && f.File.Kind.Immutable() }))
	if !isAlone || len(versions) < maxSamples {
		return nil
	}
	return versions[:maxSamples]
}

// hasWorkingNeighbor reports whether another source of the same host or list of proxies has supplied something.
func (p *Prober) hasWorkingNeighbor(source Source) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, s := range p.sources {
		sameList := source.Route != "" && s.source.Route == source.Route
		if len(s.samples) > 0 && (sameList || id.host == source.id().host) {
			return true
		}
	}
	return false
}

// inTestOrder puts the files that have just failed for clients last. Each round starts with the next file.
func inTestOrder(files []Sample, failures []failure, round int) []Sample {
	if len(files) == 0 {
		return nil
	}
	if round > 0 {
		first := round % len(files)
		return slices.Concat(files[first:], files[:first])
	}
	isUntried := func(s Sample) bool {
		return !slices.ContainsFunc(failures, func(f failure) bool { return f.Group == s.Group })
	}
	return slices.SortedStableFunc(slices.Values(files), func(a, b Sample) int { return sliceutil.TrueFirst(isUntried(a), isUntried(b)) })
}

// request requests the files in turn, until one is supplied, has its login rejected, or confirms the problem that is already known.
func (p *Prober) request(ctx context.Context, source Source, files []Sample, known *problem) map[Sample]Result {
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()
	type response struct {
		file   Sample
		result Result
	}
	responses, results := make(chan response, len(files)), map[Sample]Result{}
	for sent := 0; len(results) < len(files); {
		var next <-chan time.Time
		if sent < len(files) {
			file := files[sent]
			requests.Go(func() {
				r := response{file: file}
				defer func() { responses <- r }()
				defer work.Recover(ctx, p.cfg.Logger, "testing a source", nil)
				r.result = source.Request(ctx, file.File)
			})
			sent++
			next = time.After(nextSampleAfter)
		}
		select {
		case <-next:
		case r := <-responses:
			results[r.file] = r.result
			confirms := known != nil && r.result.Outcome == known.Outcome
			if confirms || r.result.Outcome == Supplied || r.file.rejects(r.result.Outcome) {
				return results
			}
		}
	}
	return results
}

// summarize returns the most telling result, a file that was supplied or nil, and whether each request had an outcome.
func summarize(results map[Sample]Result) (worst Result, working *Sample, complete bool) {
	complete = true
	for file, r := range results {
		if r.Outcome == Supplied {
			working = &file
		}
		complete = complete && r.Outcome != Inconclusive
		if r.Outcome > worst.Outcome || (r.Outcome == worst.Outcome && r.Detail < worst.Detail) {
			worst = r
		}
	}
	return worst, working, complete
}
