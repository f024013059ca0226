package antientropy

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// CopyPeriod is the interval between the rounds of a Comparer with a Copier.
	CopyPeriod = time.Minute
	// fullCopyPeriod replaces it while the node has no room.
	fullCopyPeriod = 15 * time.Minute
	// copyConcurrency is the number of calls in flight, which hides the round trips between regions.
	copyConcurrency = 32

	maxInFlight  = 16 << 20 // bytes
	maxYield     = time.Second
	fullFraction = 0.85    // of the disk limit; eviction stops there
	fileOverhead = 8 << 10 // bytes that the store may charge in addition to an object's size
)

// errNoRoom means that an object does not fit without evicting another.
var errNoRoom = errors.New("no room for the copy")

// CopierConfig configures a Copier.
type CopierConfig struct {
	// Space returns the bytes that count against the disk limit, and the limit, which is 0 if there is none.
	Space   func() (taken, limit int64)
	Fills   func() int // the number of running fills
	Rate    int64      // bytes per second
	Metrics prometheus.Registerer
}

// Copier limits a comparer that copies all regions. It is safe for concurrent use.
type Copier struct {
	cfg      CopierConfig
	rate     *rate.Limiter
	inFlight *semaphore.Weighted
	reserved atomic.Int64 // disk space for admitted objects
	bytes    prometheus.Counter

	mu       sync.Mutex
	complete time.Time // start of the last round that left nothing missing, or else of the process
	caughtUp bool
	full     bool
	missing  int64
	room     int64 // unused part of the disk limit after the last round
}

// NewCopier returns a Copier.
func NewCopier(cfg CopierConfig) *Copier {
	c := &Copier{cfg: cfg, rate: rate.NewLimiter(rate.Limit(cfg.Rate), 1<<20), inFlight: semaphore.NewWeighted(maxInFlight), complete: time.Now()}
	to := promutil.To(cfg.Metrics)
	c.bytes = to.Counter("ringmod_copy_bytes_total", "Bytes that --copy all has pulled from other regions.")
	to.Gauge("ringmod_copy_missing_bytes", "Bytes that a node with --copy all is known to lack.", func() float64 { return float64(c.Report().GetMissingBytes()) })
	to.Gauge("ringmod_copy_lag_seconds", "Time since a node with --copy all last had its share of all regions' files, or since it started.",
		func() float64 { return c.Report().GetLag().AsDuration().Seconds() })
	return c
}

// Limit calls pull once the limits allow an object of the given size. remote is set if it comes from another region.
func (c *Copier) Limit(ctx context.Context, size int64, remote bool, pull func() (bool, error)) (pulled bool, err error) {
	if err := c.inFlight.Acquire(ctx, min(size, maxInFlight)); err != nil {
		return false, err
	}
	defer c.inFlight.Release(min(size, maxInFlight))
	defer c.reserved.Add(-size - fileOverhead)
	if !c.fits(c.reserved.Add(size + fileOverhead)) {
		return false, errNoRoom
	}
	// Waiting before the transfer keeps a low rate from causing timeouts.
	for left, burst := size, int64(c.rate.Burst()); remote && left > 0 && err == nil; left -= burst {
		err = c.rate.WaitN(ctx, int(min(left, burst)))
	}
	for start := time.Now(); remote && err == nil && c.cfg.Fills() > 0 && time.Since(start) < maxYield; {
		err = work.Sleep(ctx, maxYield/10)
	}
	if err == nil {
		pulled, err = pull()
	}
	if pulled && remote {
		c.bytes.Add(float64(size))
	}
	return pulled, err
}

// fits reports whether the disk has room for size more bytes.
func (c *Copier) fits(size int64) bool {
	taken, limit := c.cfg.Space()
	return limit == 0 || float64(taken+size) < fullFraction*float64(limit)
}

// SetMissing records the bytes that are left to copy.
func (c *Copier) SetMissing(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.missing = bytes
}

// EndRound records the result of a round. compared is set if it has covered all regions.
func (c *Copier) EndRound(start time.Time, compared, full bool) {
	taken, limit := c.cfg.Space()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.room = limit - taken
	c.full = full && c.missing > 0
	if compared && c.missing == 0 {
		c.complete, c.caughtUp = start, true
	}
}

// HasNewRoom reports whether the last round lacked room, and 1% of the limit has been freed since. c may be nil.
func (c *Copier) HasNewRoom() bool {
	if !c.Report().GetFull() {
		return false
	}
	taken, limit := c.cfg.Space()
	fits := c.fits(0)
	c.mu.Lock()
	defer c.mu.Unlock()
	return fits && limit-taken > c.room+limit/100
}

// Report describes the progress. A nil Copier has no report.
func (c *Copier) Report() *ringmodv1.CopyReport {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return &ringmodv1.CopyReport{MissingBytes: uint64(max(0, c.missing)), Lag: durationpb.New(time.Since(c.complete)), CaughtUp: c.caughtUp, Full: c.full}
}
