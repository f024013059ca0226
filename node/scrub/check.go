package scrub

import (
	"cmp"
	"context"
	"errors"
	"hash/fnv"
	"io/fs"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

const (
	// An object is due for a check between minAge and maxAge after its last one. The exact time
	// depends on a hash of its name.
	minAge, maxAge = Period * 6 / 10, Period * 8 / 10
	// startDelay is the minimum time from startup to the first background pass.
	startDelay = 5 * time.Minute
	// A pass starts every passInterval and examines a slice of the index. It takes passesPerLap to
	// return to an object, which must be well within Period-maxAge.
	passInterval  = time.Hour
	passesPerLap  = 72
	saveBatchSize = 256 // number of check times that are saved in one write

	maxSuspects = 1 << 10 // capacity of the queue that Scrubber.Suspect fills

	// Seconds of sleep per second of work, for background and on-demand scrubs.
	backgroundSleepRatio, onDemandSleepRatio = 4, 1
	minSleep                                 = 20 * time.Millisecond // shorter sleeps are accumulated
	maxChunk                                 = 1 << 20               // burst size of the rate limiter, in bytes; no call to pass.pace may exceed it
)

func (s *Scrubber) scrubLoop(ctx context.Context) {
	passes := task.Periodic(ctx, "scrub")
	for pause := startDelay + rand.N(startDelay); work.Sleep(ctx, pause) == nil; {
		start := time.Now()
		if s.cfg.Disk.ReadOnly() == nil && s.checkDue(ctx, passes) {
			pause = 0
		} else {
			pause = passInterval - time.Since(start)
		}
	}
}

// checkDue checks the due objects in the next slice of the index. It reports whether one of them
// was past Period, as after a long stop, in which case the next slice is probably late too.
func (s *Scrubber) checkDue(ctx context.Context, passes *task.Passes) (late bool) {
	now, oldest := time.Now(), int64(0)
	p := s.newPass(s.cfg.Rate, backgroundSleepRatio)
	err := s.times.Next(ctx, passesPerLap, now.Add(-minAge), func(page []store.Stale) error {
		defer p.saveCheckTimes()
		slices.SortStableFunc(page, func(a, b store.Stale) int { return a.Checked.Compare(b.Checked) })
		if len(page) > 0 && (oldest == 0 || page[0].Checked.Unix() < oldest) {
			oldest = page[0].Checked.Unix()
		}
		s.metrics.oldest.Store(oldest)
		for _, o := range page {
			if err := cmp.Or(ctx.Err(), s.cfg.Disk.ReadOnly()); err != nil {
				return err
			}
			if isDue(o, now) {
				v, _ := p.check(ctx, o)
				late = late || v == resultGood && now.Sub(o.Checked) > Period
			}
		}
		return p.pace(ctx, 0)
	})
	if passes.Record(err) != nil && ctx.Err() == nil && s.cfg.Disk.ReadOnly() == nil {
		s.log.WarnContext(ctx, "scrub cannot read the index", "err", err)
	}
	return late && err == nil && !p.unsaved
}

func isDue(o store.Stale, now time.Time) bool {
	h := fnv.New32a()
	_, _ = h.Write([]byte(o.Name))
	spread := float64(h.Sum32()) / (1 << 32)
	return now.Sub(o.Checked) >= minAge+time.Duration(spread*float64(maxAge-minAge))
}

// checkResult is the outcome of checking one object, as a metric label.
type checkResult string

const (
	resultGood    checkResult = "good"
	resultCorrupt checkResult = "bad"
	resultMissing checkResult = "gone"       // the object no longer exists
	resultSkipped checkResult = "unreadable" // the object could not be checked
)

// pass checks a series of objects at a throttled rate.
type pass struct {
	*Scrubber

	limit      *rate.Limiter // in bytes per second
	sleepRatio float64       // sleep time per unit of work time
	workStart  time.Time     // end of the last sleep
	sleepDebt  time.Duration // accumulated sleep that has not been taken yet
	bytes      int64         // bytes read so far from the current object
	progress   func()        // called after each chunk
	unsaved    bool          // check times could not be saved
	passed     []string      // names of good objects whose check time is not saved yet
}

func (s *Scrubber) newPass(limit int64, sleepRatio float64) *pass {
	return &pass{Scrubber: s, limit: rate.NewLimiter(rate.Limit(limit), maxChunk), sleepRatio: sleepRatio, workStart: time.Now(), progress: func() {}}
}

// check checks one object. For resultCorrupt, cause describes the corruption.
func (p *pass) check(ctx context.Context, o store.Stale) (v checkResult, cause error) {
	p.bytes = 0
	err := p.cfg.Disk.Check(ctx, o.Name, func(n int, _ time.Duration) error { return p.pace(ctx, n) })
	if err == nil {
		err = p.checkSumdb(ctx, o)
	}
	corrupt, isCorrupt := errors.AsType[*store.CorruptError](err)
	switch {
	case ctx.Err() != nil:
		return resultSkipped, nil //nolint:nilerr // the caller checks ctx itself
	case err == nil:
		v = resultGood
		if p.passed = append(p.passed, o.Name); len(p.passed) >= saveBatchSize {
			p.saveCheckTimes()
		}
	case isCorrupt:
		v, cause = resultCorrupt, corrupt.Err
	case errors.Is(err, fs.ErrNotExist):
		v = resultMissing
	default:
		v = resultSkipped
		p.log.WarnContext(ctx, "failed to scrub object", "key", o.Name, "err", err)
	}
	p.metrics.objects.WithLabelValues(string(v)).Inc()
	return v, cause
}

// pace sleeps after n bytes were read, to satisfy both the sleep ratio and the rate limit.
func (p *pass) pace(ctx context.Context, n int) error {
	p.bytes += int64(n)
	p.metrics.bytes.Add(float64(n))
	start := time.Now()
	p.sleepDebt += time.Duration(p.sleepRatio * float64(start.Sub(p.workStart)))
	pause := p.limit.ReserveN(start, n).Delay()
	if p.sleepDebt >= minSleep {
		pause = max(pause, p.sleepDebt)
	}
	err := work.Sleep(ctx, pause)
	p.sleepDebt = max(0, p.sleepDebt-time.Since(start))
	p.progress()
	p.workStart = time.Now()
	return err
}

// checkSumdb checks an unverified object, such as a manually added file, against the checksum
// database and quarantines it on a mismatch. If the database is unavailable, the object passes.
func (p *pass) checkSumdb(ctx context.Context, o store.Stale) error {
	t, err := target.Parse(o.Name)
	if err != nil || o.Verified {
		return nil //nolint:nilerr // a name that is not a target has no record to look up
	}
	_, err = p.cfg.Node.Vet(ctx, t, o.H1)
	if cacheapi.ReasonOf(err) != cacheapi.Mismatch {
		return nil
	}
	if err := p.cfg.Disk.SetAside(ctx, o.Name, err); err != nil {
		return err
	}
	return &store.CorruptError{Name: o.Name, Err: err}
}

func (p *pass) saveCheckTimes() {
	if err := p.cfg.Disk.Checked(time.Now(), p.passed...); err != nil {
		p.unsaved = true
		p.log.Warn("failed to save scrub times", "err", err)
	}
	p.passed = p.passed[:0]
}

// Suspect queues a check of an object after a read of it has failed. It never blocks.
func (s *Scrubber) Suspect(name string) {
	work.TrySend(s.suspects, name) // the queue is full; the background scrub will reach the object
}

func (s *Scrubber) checkSuspect(ctx context.Context, name string) {
	p := s.newPass(s.cfg.Rate, onDemandSleepRatio)
	_, _ = p.check(ctx, store.Stale{Entry: store.Entry{Name: name, Proof: store.Proof{Verified: true}}})
	p.saveCheckTimes()
}
