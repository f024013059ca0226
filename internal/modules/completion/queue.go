package completion

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

const (
	// Delay lets the command that requested a zip go first. It may request the other files itself.
	Delay = 3 * time.Second

	maxItems = 1 << 16
	workers  = 4               // for each stage of each source
	timeout  = 2 * time.Minute // of a stage, without its time in queues
)

// An item passes through two stages, so that no list delays the files of a downloaded version.
const (
	ownFiles = iota
	moduleFiles
)

// Item is a subject of [Missing].
type Item struct {
	target.Target

	MinAge time.Duration // that the module's clients require in the URL
}

// Config configures a [Queue].
type Config struct {
	Holdings func(Item) Holdings
	// Fetch requests a file as background work, and keeps it.
	Fetch func(ctx context.Context, item Item, t target.Target) error
	// Source names the source of a module. A source that is slow delays only its own items.
	Source func(path string) string
	// Done is called when an item leaves the queue, unless that has stopped. err is nil unless another attempt may fetch more.
	Done func(ctx context.Context, item Item, err error)
	Log  *slog.Logger
}

// ByHost returns a Config.Source for a member that does not know the nodes' sources.
func ByHost(isPrivate func(path string) bool) func(path string) string {
	return func(path string) string {
		if host, _, _ := strings.Cut(path, "/"); isPrivate(path) {
			return host
		}
		return ""
	}
}

// Queue fetches the missing files of its items. It has no goroutine while it is empty.
type Queue struct {
	cfg     Config
	ctx     context.Context //nolint:containedctx // ends with Stop
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex
	jobs    map[Item]*job
	sources map[string]*source // those with a job
}

type job struct {
	Item

	due      time.Time
	started  bool
	repeated bool // it was added again after it had started
}

// source has the jobs of one source, by stage.
type source struct {
	name    string
	waiting [2][]*job   // in the order in which they are due
	active  [2][]string // module paths
	timer   *time.Timer
}

// NewQueue returns an empty Queue.
func NewQueue(cfg Config) *Queue {
	q := &Queue{cfg: cfg, jobs: map[Item]*job{}, sources: map[string]*source{}}
	q.ctx, q.cancel = context.WithCancel(context.Background())
	return q
}

// Add queues an item without blocking. It reports false if the queue is full or has stopped.
//
//nolint:contextcheck,nolintlint // the work belongs to the queue, and ends with Stop
func (q *Queue) Add(item Item) bool {
	name := q.cfg.Source(item.Path)
	q.mu.Lock()
	defer q.mu.Unlock()
	if j := q.jobs[item]; j != nil {
		j.repeated = j.started && item.Kind != target.Zip // a zip does not change
		return true
	}
	if len(q.jobs) >= maxItems || q.ctx.Err() != nil {
		return false
	}
	s := q.sources[name]
	if s == nil {
		s = &source{name: name}
		q.sources[name] = s
	}
	q.enter(s, item)
	q.dispatch(s)
	return true
}

// enter requires q.mu.
func (q *Queue) enter(s *source, item Item) {
	j, stage := &job{Item: item, due: time.Now().Add(Delay)}, moduleFiles
	if item.Kind == target.Zip {
		stage = ownFiles
	}
	q.jobs[item] = j
	s.waiting[stage] = append(s.waiting[stage], j)
}

// Len returns the number of items that are waiting or in progress.
func (q *Queue) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.jobs)
}

// Stop cancels all work, waits for it, and returns the unfinished items.
func (q *Queue) Stop() (unfinished []Item) {
	q.mu.Lock()
	q.cancel()
	for item := range q.jobs {
		unfinished = append(unfinished, item)
	}
	q.mu.Unlock()
	q.running.Wait()
	return unfinished
}

// dispatch starts the jobs of s that may run, and sets its timer for the next. It requires q.mu.
func (q *Queue) dispatch(s *source) {
	if s.timer != nil {
		s.timer.Stop()
	}
	if len(s.waiting[ownFiles])+len(s.waiting[moduleFiles])+len(s.active[ownFiles])+len(s.active[moduleFiles]) == 0 {
		delete(q.sources, s.name)
	}
	if q.ctx.Err() != nil {
		return
	}
	wait := q.startDue(s, ownFiles)
	if len(s.active[ownFiles]) < workers {
		if later := q.startDue(s, moduleFiles); wait == 0 || (later > 0 && later < wait) {
			wait = later
		}
	}
	if wait > 0 {
		s.timer = time.AfterFunc(wait, func() {
			q.mu.Lock()
			defer q.mu.Unlock()
			if q.sources[s.name] == s {
				q.dispatch(s)
			}
		})
	}
}

// startDue starts jobs of one stage, at most one for each module. It returns the time until another is due, or 0 if
// none can start before a running one ends.
func (q *Queue) startDue(s *source, stage int) time.Duration {
	for i := 0; i < len(s.waiting[stage]) && len(s.active[stage]) < workers; {
		j := s.waiting[stage][i]
		if wait := time.Until(j.due); wait > 0 {
			return wait
		}
		if slices.Contains(s.active[stage], j.Path) {
			i++
			continue
		}
		j.started = true
		s.waiting[stage] = deleteNearFront(s.waiting[stage], i)
		s.active[stage] = append(s.active[stage], j.Path)
		q.running.Go(func() { q.run(s, stage, j) })
	}
	return 0
}

// deleteNearFront removes jobs[i] by moving the jobs before it. Those after it can be a whole cache's backlog.
func deleteNearFront(jobs []*job, i int) []*job {
	copy(jobs[1:], jobs[:i])
	jobs[0] = nil
	return jobs[1:]
}

func (q *Queue) run(s *source, stage int, j *job) {
	more, err := q.complete(j.Item, stage)
	if err != nil {
		q.cfg.Log.DebugContext(q.ctx, "cannot prepare a module for an outage", "key", j.String(), "err", err)
	}
	if !more && q.ctx.Err() == nil {
		q.cfg.Done(q.ctx, j.Item, err)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	s.active[stage] = slices.DeleteFunc(s.active[stage], func(path string) bool { return path == j.Path })
	switch {
	case more:
		s.waiting[moduleFiles] = append(s.waiting[moduleFiles], j)
	case j.repeated:
		q.enter(s, j.Item)
	default:
		delete(q.jobs, j.Item)
	}
	q.dispatch(s)
}

// complete fetches what an item lacks in one stage. more reports whether it needs the next stage.
func (q *Queue) complete(item Item, stage int) (more bool, err error) {
	ctx, _ := queuing.Start(q.ctx, 0, nil)
	ctx, cancel := queuing.WithTimeout(ctx, timeout)
	defer cancel()
	defer work.Recover(ctx, q.cfg.Log, "preparing a module for an outage", &err, "key", item.String())
	h, tried := q.cfg.Holdings(item), map[target.Target]bool{}
	for again := true; again; {
		missing, err := Missing(ctx, h, item.Target)
		if !isFinal(err) {
			return false, err
		}
		again = false
		for _, t := range missing {
			isOwn := item.Kind == target.Zip && t.Version == item.Version
			switch {
			case stage == ownFiles && !isOwn:
				return true, nil
			case tried[t], stage == moduleFiles && isOwn:
				continue
			}
			tried[t] = true
			if err := q.cfg.Fetch(ctx, item, t); !isFinal(err) {
				return false, err
			}
			again = !t.Kind.Immutable() // it names further files
		}
	}
	return false, nil
}

// isFinal reports whether another attempt would have the same result.
func isFinal(err error) bool {
	reason := cacheapi.ReasonOf(err)
	return err == nil || reason.Missing() || reason == cacheapi.Purged || reason == cacheapi.Mismatch
}

// BacklogMetric returns the gauge for the length of a member's queue. role is "node", "edge" or "gateway".
func BacklogMetric(role string, length func() int) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "ringmod_completion_backlog", Help: "Versions and modules whose files have yet to be fetched for an outage, by role.",
		ConstLabels: prometheus.Labels{"role": role},
	}, func() float64 { return float64(length()) })
}
