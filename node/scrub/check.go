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
	earliest, latest = Period * 6 / 10, Period * 8 / 10
	// startPause leaves a process alone that has just begun.
	startPause = 5 * time.Minute
	idlePause  = time.Hour // when little is due: choosing reads the index
	batch      = 4096      // objects chosen at a time
	markBatch  = 256       // checks that are kept at a time

	maxSuspects = 1 << 10 // that wait

	// How long a scrub rests for each second that it works.
	backgroundRest, operatorRest = 4, 1
	leastRest                    = 20 * time.Millisecond // shorter ones are added up
	maxChunk                     = 1 << 20               // bytes that the disk reads at a time
)

func (s *Scrubber) trickle(ctx context.Context) {
	pause := startPause + rand.N(startPause)
	for work.Sleep(ctx, pause) == nil {
		pause = idlePause
		if s.cfg.Disk.ReadOnly() == nil && s.checkDue(ctx) > batch/2 {
			pause = 0
		}
	}
}

// checkDue checks some of what is due, and returns how much was.
func (s *Scrubber) checkDue(ctx context.Context) (done int) {
	now := time.Now()
	b, err := s.cfg.Disk.Unchecked(ctx, now.Add(-earliest), batch)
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
	p := s.newPass(s.cfg.Rate, backgroundRest)
	defer p.keep()
	for _, each := range b.Oldest {
		if ctx.Err() != nil || s.cfg.Disk.ReadOnly() != nil {
			break
		}
		if !isDue(each, now) {
			continue
		}
		if v, _ := p.check(ctx, each); v != skipped {
			done++
		}
	}
	return done
}

func isDue(o store.Stale, now time.Time) bool {
	h := fnv.New32a()
	_, _ = h.Write([]byte(o.Name))
	spread := float64(h.Sum32()) / (1 << 32)
	return now.Sub(o.Checked) >= earliest+time.Duration(spread*float64(latest-earliest))
}

// verdict is what a check has shown.
type verdict string

const (
	good    verdict = "good"
	bad     verdict = "bad"
	gone    verdict = "gone"       // there is no such object any more
	skipped verdict = "unreadable" // it could not be checked
)

type pass struct {
	*Scrubber

	limit    *rate.Limiter // of bytes
	rest     float64       // per time worked
	worked   time.Time     // up to here, rests are accounted for
	owed     time.Duration // rest not yet taken
	bytes    int64         // read so far of the present object
	progress func()        // called after each chunk
	marks    []string      // found good and not kept yet
}

func (s *Scrubber) newPass(limit int64, rest float64) *pass {
	return &pass{Scrubber: s, limit: rate.NewLimiter(rate.Limit(limit), maxChunk), rest: rest, worked: time.Now(), progress: func() {}}
}

// check checks one object. why is what was wrong with a bad one.
func (p *pass) check(ctx context.Context, o store.Stale) (v verdict, why error) {
	p.bytes = 0
	err := p.cfg.Disk.Check(ctx, o.Name, func(n int, _ time.Duration) error { return p.pace(ctx, n) })
	if err == nil {
		err = p.vet(ctx, o)
	}
	corrupt, isCorrupt := errors.AsType[*store.CorruptError](err)
	switch {
	case ctx.Err() != nil:
		return skipped, nil //nolint:nilerr // the caller sees it, too
	case err == nil:
		v = good
		if p.marks = append(p.marks, o.Name); len(p.marks) >= markBatch {
			p.keep()
		}
	case isCorrupt:
		v, why = bad, corrupt.Err
	case errors.Is(err, fs.ErrNotExist):
		v = gone
	default:
		v = skipped
		p.log.WarnContext(ctx, "failed to scrub object", "key", o.Name, "err", err)
	}
	p.metrics.objects.WithLabelValues(string(v)).Inc()
	return v, why
}

// pace rests after n bytes, for the time that has passed since the last rest.
func (p *pass) pace(ctx context.Context, n int) error {
	p.bytes += int64(n)
	p.metrics.bytes.Add(float64(n))
	began := time.Now()
	p.owed += time.Duration(p.rest * float64(began.Sub(p.worked)))
	pause := p.limit.ReserveN(began, n).Delay()
	if p.owed >= leastRest {
		pause = max(pause, p.owed)
	}
	err := work.Sleep(ctx, pause)
	p.owed = max(0, p.owed-time.Since(began))
	p.progress()
	p.worked = time.Now()
	return err
}

// vet shows a hash that is not confirmed to the checksum database: a file may have been
// put here by hand. It says no more than that about the file when it cannot be asked.
func (p *pass) vet(ctx context.Context, o store.Stale) error {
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
func (p *pass) keep() {
	if err := p.cfg.Disk.Checked(time.Now(), p.marks...); err != nil {
		p.log.Warn("failed to save scrub times", "err", err)
	}
	p.marks = p.marks[:0]
}

// Suspect has an object checked soon, as reading it has failed. It never blocks.
func (s *Scrubber) Suspect(name string) {
	select {
	case s.suspects <- name:
	default: // its turn will come
	}
}

func (s *Scrubber) checkSuspect(ctx context.Context, name string) {
	p := s.newPass(s.cfg.Rate, operatorRest)
	_, _ = p.check(ctx, store.Stale{Entry: store.Entry{Name: name, Proof: store.Proof{Verified: true}}})
	p.keep()
}
