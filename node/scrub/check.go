package scrub

import (
	"context"
	"errors"
	"hash/fnv"
	"io/fs"
	"math/rand/v2"
	"time"

	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
)

const (
	// An object is due between earliest and latest of the Period after its last check.
	minAge, maxAge = Period * 6 / 10, Period * 8 / 10
	// startPause leaves a process alone that has just begun.
	startDelay    = 5 * time.Minute
	idleInterval  = time.Hour // when little is due: choosing reads the index
	batchSize     = 4096      // objects chosen at a time
	saveBatchSize = 256       // checks that are kept at a time

	maxSuspects = 1 << 10 // that wait

	// How long a scrub rests for each second that it works.
	backgroundSleepRatio, onDemandSleepRatio = 4, 1
	minSleep                                 = 20 * time.Millisecond // shorter ones are added up
	maxChunk                                 = 1 << 20               // bytes that the disk reads at a time
)

func (s *Scrubber) scrubLoop(ctx context.Context) {
	pause := startDelay + rand.N(startDelay)
	for work.Sleep(ctx, pause) == nil {
		pause = idleInterval
		if s.cfg.Disk.ReadOnly() == nil && s.checkDue(ctx) > batchSize/2 {
			pause = 0
		}
	}
}

// checkDue checks some of what is due, and returns how much was.
func (s *Scrubber) checkDue(ctx context.Context) (done int) {
	now := time.Now()
	b, err := s.cfg.Disk.Unchecked(ctx, now.Add(-minAge), batchSize)
	if err != nil {
		if ctx.Err() == nil {
			s.log.WarnContext(ctx, "scrub cannot read the index", "err", err)
		}
		return 0
	}
	s.metrics.oldest.Store(0)
	if len(b.Oldest) > 0 {
		s.metrics.oldest.Store(min(b.Oldest[0].Checked.Unix(), now.Unix()))
	}
	p := s.newPass(s.cfg.Rate, backgroundSleepRatio)
	defer p.saveCheckTimes()
	for _, o := range b.Oldest {
		if ctx.Err() != nil || s.cfg.Disk.ReadOnly() != nil {
			break
		}
		if !isDue(o, now) {
			continue
		}
		if v, _ := p.check(ctx, o); v != resultSkipped {
			done++
		}
	}
	return done
}

func isDue(o store.Stale, now time.Time) bool {
	h := fnv.New32a()
	_, _ = h.Write([]byte(o.Name))
	spread := float64(h.Sum32()) / (1 << 32)
	return now.Sub(o.Checked) >= minAge+time.Duration(spread*float64(maxAge-minAge))
}

// verdict is what a check has shown.
type checkResult string

const (
	resultGood    checkResult = "good"
	resultCorrupt checkResult = "bad"
	resultMissing checkResult = "gone"       // there is no such object any more
	resultSkipped checkResult = "unreadable" // it could not be checked
)

type pass struct {
	*Scrubber

	limit      *rate.Limiter // of bytes
	sleepRatio float64       // per time worked
	workStart  time.Time     // up to here, rests are accounted for
	sleepDebt  time.Duration // rest not yet taken
	bytes      int64         // read so far of the present object
	progress   func()        // called after each chunk
	passed     []string      // found good and not kept yet
}

func (s *Scrubber) newPass(limit int64, sleepRatio float64) *pass {
	return &pass{Scrubber: s, limit: rate.NewLimiter(rate.Limit(limit), maxChunk), sleepRatio: sleepRatio, workStart: time.Now(), progress: func() {}}
}

// check checks one object. why is what was wrong with a bad one.
func (p *pass) check(ctx context.Context, o store.Stale) (v checkResult, cause error) {
	p.bytes = 0
	err := p.cfg.Disk.Check(ctx, o.Name, func(n int, _ time.Duration) error { return p.pace(ctx, n) })
	if err == nil {
		err = p.checkSumdb(ctx, o)
	}
	corrupt, isCorrupt := errors.AsType[*store.CorruptError](err)
	switch {
	case ctx.Err() != nil:
		return resultSkipped, nil //nolint:nilerr // the caller sees it, too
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

// pace rests after n bytes, for the time that has passed since the last rest.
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

// vet shows a hash that is not confirmed to the checksum database: a file may have been
// put here by hand. It says no more than that about the file when it cannot be asked.
func (p *pass) checkSumdb(ctx context.Context, o store.Stale) error {
	t, err := target.Parse(o.Name)
	if err != nil || o.Verified {
		return nil //nolint:nilerr // nothing can be said of it
	}
	_, err = p.cfg.Node.Vet(ctx, t, o.H1)
	if cache.ReasonOf(err) != cache.Mismatch {
		return nil
	}
	if err := p.cfg.Disk.SetAside(ctx, o.Name, err); err != nil {
		return err
	}
	return &store.CorruptError{Name: o.Name, Err: err}
}

// keep remembers what was found good.
func (p *pass) saveCheckTimes() {
	if err := p.cfg.Disk.Checked(time.Now(), p.passed...); err != nil {
		p.log.Warn("failed to save scrub times", "err", err)
	}
	p.passed = p.passed[:0]
}

// Suspect has an object checked soon, as reading it has failed. It never blocks.
func (s *Scrubber) Suspect(name string) {
	select {
	case s.suspects <- name:
	default: // its turn will come
	}
}

func (s *Scrubber) checkSuspect(ctx context.Context, name string) {
	p := s.newPass(s.cfg.Rate, onDemandSleepRatio)
	_, _ = p.check(ctx, store.Stale{Entry: store.Entry{Name: name, Proof: store.Proof{Verified: true}}})
	p.saveCheckTimes()
}
