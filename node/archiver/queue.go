package archiver

import (
	"container/heap"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/work"
)

// maxJobs limits the queued jobs. A later scan of the disk index queues files that did not fit.
const maxJobs = 50_000

// job holds the pending files of one version.
type job struct {
	key   string // the files' name without the extension
	files map[string]store.Entry
	due   time.Time
	tries int
	// maybeArchived means that another node or an earlier attempt may have written the files.
	maybeArchived bool
}

func keyOf(name string) string { return strings.TrimSuffix(name, path.Ext(name)) }

type queue struct {
	wake work.Signal

	mu      sync.Mutex
	byKey   map[string]*job
	waiting jobHeap
	running map[*job]bool
}

func newQueue() *queue {
	return &queue{wake: work.NewSignal(), byKey: map[string]*job{}, running: map[*job]bool{}}
}

func (q *queue) isHalfFull() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.byKey) > maxJobs/2
}

// add queues e unless its content is already being written. It reports false if the queue is full.
func (q *queue) add(e store.Entry, due time.Time, maybeArchived bool) (ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for running := range q.running {
		if old, ok := running.files[e.Name]; ok && old.SHA256 == e.SHA256 {
			return true
		}
	}
	key := keyOf(e.Name)
	j := q.byKey[key]
	if j == nil {
		if len(q.byKey) >= maxJobs {
			return false
		}
		j = &job{key: key, files: map[string]store.Entry{}, due: due, maybeArchived: maybeArchived}
		q.byKey[key] = j
		heap.Push(&q.waiting, j)
	}
	j.files[e.Name] = e
	j.maybeArchived = j.maybeArchived || maybeArchived
	q.wake.Notify()
	return true
}

// remove drops a queued file that Keeper.Secure has archived in the meantime.
func (q *queue) remove(name string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if j := q.byKey[keyOf(name)]; j != nil {
		delete(j.files, name)
	}
}

// expedite makes all jobs due immediately, except those waiting for a retry.
func (q *queue) expedite() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, j := range q.waiting {
		if j.tries == 0 {
			j.due = time.Time{}
		}
	}
	heap.Init(&q.waiting)
	q.wake.Notify()
}

// take removes and returns the next due job. If there is none, it returns how long to wait.
func (q *queue) take() (next *job, pause time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		return nil, time.Hour
	}
	if pause = time.Until(q.waiting[0].due); pause > 0 {
		return nil, pause
	}
	next = heap.Pop(&q.waiting).(*job) //nolint:errcheck // the heap contains only *job
	delete(q.byKey, next.key)
	q.running[next] = true
	return next, 0
}

// done finishes a running job. If retryAfter is nonzero, the job failed and is queued again.
func (q *queue) done(j *job, retryAfter time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.running, j)
	if retryAfter == 0 {
		return
	}
	if newer := q.byKey[j.key]; newer != nil { // more files of the version were queued meanwhile
		for name, e := range j.files {
			if _, ok := newer.files[name]; !ok {
				newer.files[name] = e
			}
		}
		newer.maybeArchived = true
		return
	}
	j.tries, j.maybeArchived, j.due = j.tries+1, true, time.Now().Add(retryAfter)
	q.byKey[j.key] = j
	heap.Push(&q.waiting, j)
	q.wake.Notify()
}

func (q *queue) state() State {
	q.mu.Lock()
	defer q.mu.Unlock()
	var s State
	count := func(j *job) {
		for _, e := range j.files {
			s.Objects, s.Bytes = s.Objects+1, s.Bytes+e.Size
			s.Oldest = max(s.Oldest, time.Since(e.Stored))
		}
	}
	for _, j := range q.waiting {
		count(j)
	}
	for j := range q.running {
		count(j)
	}
	return s
}

type jobHeap []*job

func (h *jobHeap) Len() int           { return len(*h) }
func (h *jobHeap) Less(a, b int) bool { return (*h)[a].due.Before((*h)[b].due) }
func (h *jobHeap) Swap(a, b int)      { (*h)[a], (*h)[b] = (*h)[b], (*h)[a] }

func (h *jobHeap) Push(x any) { *h = append(*h, x.(*job)) } //nolint:errcheck // only *job is pushed

func (h *jobHeap) Pop() any {
	last := len(*h) - 1
	j := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return j
}
