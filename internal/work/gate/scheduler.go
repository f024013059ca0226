package gate

import (
	"container/list"
	"iter"
	"time"

	"github.com/ringmod/ringmod/internal/work/queuing"
)

// Limits says how many jobs may run concurrently.
type Limits struct {
	Slots    int
	PerGroup int // slots that one group may hold; zero means all
	// ShortJobs means that slots are released so quickly that none need be kept free.
	ShortJobs bool
	// Wide means that small jobs give up their slots as soon as they start. A crowd then seldom queues before its
	// large jobs, and the slots for small jobs are mostly free.
	Wide bool
}

// large returns how many large jobs of clients may run. The other slots keep small jobs moving.
func (l Limits) large() int { return max(l.Slots*3/4, 1) }

// largeAtMost returns how many large jobs may run if those of prefetches or light clients are among them.
func (l Limits) largeAtMost() int { return max(l.Slots-max(l.Slots/8, 1), 1) }

// reserve returns how many slots busy clients and groups leave free, so that a newcomer need not wait.
// They leave as many of the slots for large jobs.
func (l Limits) reserve() int {
	if l.Slots < 4 || l.ShortJobs {
		return 0
	}
	return max(l.Slots/16, 1)
}

// prefetches returns how many prefetches of the given size may run.
func (l Limits) prefetches(large bool) int {
	switch {
	case l.ShortJobs:
		return l.Slots
	case large: // leave one slot for a client's large job
		return l.Slots*3/4 - 1
	default:
		return l.Slots * 3 / 4
	}
}

// flowKey identifies a flow: the jobs of one client that have the same size and priority.
type flowKey struct {
	client          queuing.Client
	large, prefetch bool
}

type flow struct {
	flowKey

	queued list.List     // of *job, in the order in which they may start
	turn   *list.Element // in scheduler.turns; nil if no job is queued
	active int
	// yielded means that another flow has gone ahead when it was this one's turn. That happens once per turn.
	yielded bool
}

// job is a request for a slot.
type job struct {
	flowKey

	admitted chan struct{} // closed by Gate when the job has a slot
	arrived  time.Time
	group    string
	urgent   bool
	place    *list.Element // in its flow's queue; nil unless it is queued
}

// scheduler decides which job starts next. It does no I/O, reads no clock and takes no lock.
type scheduler struct {
	Limits

	flows     map[flowKey]*flow // those with a queued or active job
	turns     list.List         // of the *flow values with a queued job, the least recently served first
	byClient  counts[queuing.Client]
	byGroup   counts[string]
	requested demand

	active          int
	activeLarge     int // excluding prefetches
	largePrefetches int // active ones
}

// counts is the number of active jobs for each key except the zero value.
type counts[K comparable] map[K]int

func (c counts[K]) add(key K, n int) {
	var none K
	if c[key] += n; c[key] == 0 || key == none {
		delete(c, key)
	}
}

// flowOf returns the flow of j, which it creates if necessary.
func (s *scheduler) flowOf(j *job) *flow {
	if s.flows == nil {
		s.flows, s.byClient, s.byGroup = map[flowKey]*flow{}, counts[queuing.Client]{}, counts[string]{}
	}
	f := s.flows[j.flowKey]
	if f == nil {
		f = &flow{flowKey: j.flowKey}
		s.flows[j.flowKey] = f
	}
	return f
}

// add queues j.
func (s *scheduler) add(j *job) {
	f := s.flowOf(j)
	switch {
	case s.turns.Len() > 0:
	case s.Wide:
		s.requested.forgetIdle(j.arrived)
	default:
		s.requested.clear()
	}
	if !j.prefetch {
		s.requested.add(j.client, j.arrived)
	}
	if f.turn == nil {
		f.turn = s.turns.PushBack(f)
	}
	j.place = f.queued.PushBack(j)
	if !j.urgent {
		return
	}
	for other := range values[*job](&f.queued) {
		if !other.urgent {
			f.queued.MoveBefore(j.place, other.place)
			return
		}
	}
}

// remove forgets j, which is queued or active.
func (s *scheduler) remove(j *job) {
	f := s.flows[j.flowKey]
	if j.place != nil {
		s.dequeue(f, j)
	} else {
		s.count(f, j, -1)
	}
	if f.turn == nil && f.active == 0 {
		delete(s.flows, f.flowKey)
	}
}

// next makes a queued job active and returns it. It returns nil if none may start.
func (s *scheduler) next() *job {
	if s.active >= s.Slots {
		return nil
	}
	f, j := s.choose(false)
	if j == nil {
		f, j = s.choose(true)
	} else if !f.yielded {
		f.yielded = true
		f, j = s.lightest(f, j)
	}
	if j != nil {
		f.yielded = false
		s.turns.MoveToBack(f.turn)
		s.dequeue(f, j)
		s.count(f, j, 1)
	}
	return j
}

// choose returns a job that may start, from the flow with the fewest active jobs. Equal flows take turns.
func (s *scheduler) choose(prefetch bool) (best *flow, first *job) {
	for f := range values[*flow](&s.turns) {
		isBetter := best == nil || f.active < best.active
		if f.prefetch != prefetch || !isBetter || !s.hasRoomForFlow(f) {
			continue
		}
		if j := s.firstWithRoom(f); j != nil {
			best, first = f, j
		}
		if best != nil && best.active == 0 {
			break
		}
	}
	return best, first
}

// lightest returns a job that may start, from the flow whose client has requested the fewest, among those that take
// turns with due. That is due and its job first, unless another client has requested fewer.
func (s *scheduler) lightest(due *flow, first *job) (*flow, *job) {
	best, fewest := due, s.requested.of(due.client)
	for f := range values[*flow](&s.turns) {
		isEqual := !f.prefetch && f.large == due.large && f.active == due.active
		if !isEqual || s.requested.of(f.client) >= fewest || !s.hasRoomForFlow(f) {
			continue
		}
		if j := s.firstWithRoom(f); j != nil {
			best, first, fewest = f, j, s.requested.of(f.client)
		}
	}
	return best, first
}

// firstWithRoom returns the first queued job of f whose group has room, or nil.
func (s *scheduler) firstWithRoom(f *flow) *job {
	for j := range values[*job](&f.queued) {
		if s.hasRoomForGroup(j.group) {
			return j
		}
	}
	return nil
}

func (s *scheduler) hasRoomForFlow(f *flow) bool {
	allLarge := s.activeLarge + s.largePrefetches
	isNewcomer := f.active < s.reserve()
	switch {
	case f.prefetch:
		return s.active < s.prefetches(false) && (!f.large || allLarge < s.prefetches(true))
	case !f.large && isNewcomer: // or else a client's go.mod files would wait for its zips
		return true
	case s.onlyReserveIsFree() && s.byClient[f.client] >= s.reserve():
		return false
	case f.large:
		spare := s.largeAtMost() - allLarge
		free := min(s.large()-s.activeLarge, spare)
		mayUseSpare := s.Wide && spare > 0 && s.requested.isLight(f.client)
		return free > s.reserve() || (isNewcomer && (free > 0 || mayUseSpare))
	}
	return true
}

func (s *scheduler) hasRoomForGroup(group string) bool {
	if s.onlyReserveIsFree() {
		return s.byGroup[group] < s.reserve() && !s.isGroupFull(group)
	}
	return !s.isGroupFull(group)
}

func (s *scheduler) isGroupFull(group string) bool {
	return s.PerGroup > 0 && s.byGroup[group] >= s.PerGroup
}

func (s *scheduler) onlyReserveIsFree() bool { return s.Slots-s.active <= s.reserve() }

func (s *scheduler) dequeue(f *flow, j *job) {
	f.queued.Remove(j.place)
	j.place = nil
	if f.queued.Len() == 0 {
		s.turns.Remove(f.turn)
		f.turn = nil
	}
}

func (s *scheduler) count(f *flow, j *job, n int) {
	s.active += n
	f.active += n
	s.byGroup.add(j.group, n)
	if !j.prefetch {
		s.byClient.add(j.client, n)
	}
	switch {
	case j.large && j.prefetch:
		s.largePrefetches += n
	case j.large:
		s.activeLarge += n
	}
}

// queued yields the queued jobs, in no particular order.
func (s *scheduler) queued(yield func(*job) bool) {
	for f := range values[*flow](&s.turns) {
		for j := range values[*job](&f.queued) {
			if !yield(j) {
				return
			}
		}
	}
}

// values yields the elements of l, which must all have the type T.
func values[T any](l *list.List) iter.Seq[T] {
	return func(yield func(T) bool) {
		for e := l.Front(); e != nil; e = e.Next() {
			if !yield(e.Value.(T)) { //nolint:errcheck // see above
				return
			}
		}
	}
}
