package gate

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/work/queuing"
)

// model runs a scheduler, and tracks its active jobs independently.
type model struct {
	scheduler

	running []*job // oldest first
	now     time.Time
}

func (m *model) submit(client queuing.Client, large bool, group string) *job {
	j := &job{flowKey: flowKey{client: client, large: large}, group: group, arrived: m.now}
	m.add(j)
	m.admit()
	return j
}

func (m *model) admit() {
	for j := m.next(); j != nil; j = m.next() {
		m.running = append(m.running, j)
	}
}

func (m *model) end(j *job) {
	m.running = slices.DeleteFunc(m.running, func(other *job) bool { return other == j })
	m.remove(j)
	m.admit()
}

func (m *model) holding(match func(*job) bool) (n int) {
	for _, j := range m.running {
		if match(j) {
			n++
		}
	}
	return n
}

func (m *model) check(t *testing.T) {
	t.Helper()
	inGroup := func(group string) int { return m.holding(func(j *job) bool { return group != "" && j.group == group }) }
	large := m.holding(func(j *job) bool { return j.large })
	if len(m.running) > m.Slots || (large == m.Slots && m.Slots > 1) {
		t.Fatalf("%d jobs, %d of them large, run in %d slots", len(m.running), large, m.Slots)
	}
	for _, j := range m.running {
		if n := inGroup(j.group); n > m.PerGroup {
			t.Fatalf("a group holds %d slots, want at most %d", n, m.PerGroup)
		}
	}
	for j := range m.queued {
		fits := m.Slots-len(m.running) > m.reserve() && inGroup(j.group) < m.PerGroup && (!j.large || large < m.large()-m.reserve())
		if fits && !j.prefetch {
			t.Fatalf("%+v waits although %d of %d slots are in use", j.flowKey, len(m.running), m.Slots)
		}
	}
}

func TestRandomJobsKeepTheLimitsAndLeaveNoSlotIdle(t *testing.T) {
	t.Parallel()
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 0))
		m := &model{scheduler: scheduler{Limits: Limits{Slots: 1 + r.IntN(40), PerGroup: 1 + r.IntN(8), Wide: seed%2 == 0}}}
		var all []*job
		for step := 0; step < 300 || len(all) > 0; step++ {
			if step < 300 && r.IntN(3) > 0 {
				key := flowKey{queuing.Client(r.IntN(5)), r.IntN(2) == 0, r.IntN(5) == 0}
				j := &job{flowKey: key, group: "abcde"[r.IntN(6):], urgent: r.IntN(9) == 0}
				all = append(all, j)
				m.add(j)
				m.admit()
			} else if len(all) > 0 {
				i := r.IntN(len(all))
				m.end(all[i])
				all = slices.Delete(all, i, i+1)
			}
			m.check(t)
		}
		if left := len(m.flows) + len(m.byClient) + len(m.byGroup) + m.turns.Len() + m.active + m.activeLarge + m.largePrefetches; left != 0 {
			t.Fatalf("seed %d: state remains after the last job: %+v", seed, &m.scheduler)
		}
	}
}

// The other clients have a backlog that never ends.
func TestNewJobIsOvertakenAtMostOnceByEachFlowOfItsSize(t *testing.T) {
	t.Parallel()
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		m := &model{scheduler: scheduler{Limits: Limits{Slots: 1 + r.IntN(40)}}}
		const newcomer = 99
		large, clients := r.IntN(2) == 0, 1+r.IntN(20)
		for range 300 {
			m.submit(queuing.Client(1+r.IntN(clients)), r.IntN(2) == 0, "")
		}
		j, started := m.submit(newcomer, large, ""), map[flowKey]int{}
		for steps := 0; j.place != nil; steps++ {
			done, before := m.running[0], len(m.running)-1
			m.end(done)
			m.submit(done.client, done.large, "")
			for _, other := range m.running[before:] {
				if started[other.flowKey]++; j.place != nil && other.large == large && started[other.flowKey] > 1 {
					t.Fatalf("seed %d: %+v has overtaken the job twice", seed, other.flowKey)
				}
			}
			if steps > 1000 {
				t.Fatalf("seed %d: the job starves", seed)
			}
		}
	}
}

func TestListsAndZipsOfOneClientShareItsSlots(t *testing.T) {
	t.Parallel()
	for _, large := range []bool{false, true} {
		m := &model{scheduler: scheduler{Limits: Limits{Slots: 16}}}
		for i := range 200 {
			m.submit(1, large == (i < 100), "")
		}
		for range 16 {
			m.end(m.running[0])
		}
		if zips := m.holding(func(j *job) bool { return j.large }); zips < 7 || zips > 8 {
			t.Errorf("large jobs first: %v: they hold %d of %d slots, want half", large, zips, len(m.running))
		}
	}
}

func TestBusyClientsAndGroupsLeaveASlotForANewcomer(t *testing.T) {
	t.Parallel()
	for _, slots := range []int{4, 16, 48} {
		byClients, byGroups := &model{}, &model{}
		byClients.Slots, byGroups.Slots = slots, slots
		for i := range 100 {
			byClients.submit(queuing.Client(1+i%2), false, "")
			byGroups.submit(queuing.Client(1+i), false, fmt.Sprint(i%2))
		}
		if byClients.submit(999, true, "other").place != nil || byGroups.submit(999, true, "other").place != nil {
			t.Errorf("%d slots: the newcomer waits", slots)
		}
	}
}

func TestUrgentJobOvertakesOnlyTheOrdinaryJobsOfItsClient(t *testing.T) {
	t.Parallel()
	m := &model{scheduler: scheduler{Limits: Limits{Slots: 1}}}
	want := []*job{m.submit(1, false, ""), m.submit(2, false, ""), {urgent: true}, {urgent: true}, m.submit(0, false, "")}
	m.add(want[2])
	m.add(want[3])
	for i, j := range want {
		if m.running[0] != j {
			t.Fatalf("job %d is out of order", i)
		}
		m.end(j)
	}
}

func BenchmarkSchedulerWithAFullQueue(b *testing.B) {
	for _, clients := range []int{1, 200, 2000} {
		b.Run(fmt.Sprint(clients, "-clients"), func(b *testing.B) {
			m := &model{scheduler: scheduler{Limits: Limits{Slots: 48, PerGroup: 24}}}
			for i := range 8192 {
				m.submit(queuing.Client(1+i%clients), true, fmt.Sprint(i))
			}
			for b.Loop() {
				j := m.running[0]
				m.end(j)
				m.submit(j.client, j.large, j.group)
			}
		})
	}
}

func TestNewcomersLargeJobStartsBesideThoseOfAnotherClient(t *testing.T) {
	t.Parallel()
	for slots := 4; slots <= 64; slots++ {
		m := &model{scheduler: scheduler{Limits: Limits{Slots: slots}}}
		for range slots {
			m.submit(1, true, "")
		}
		if j := m.submit(2, true, ""); j.place != nil || m.activeLarge > m.large() {
			t.Errorf("%d slots: the newcomer waits, or %d large jobs are too many", slots, m.activeLarge)
		}
	}
}

// The crowd has requested only small jobs before, so its flows of large jobs are as new as the newcomer's.
func TestNewcomerStartsAheadOfACrowdOfBusyClients(t *testing.T) {
	t.Parallel()
	const crowd, newcomer = 200, 999
	for _, large := range []bool{false, true} {
		m := &model{scheduler: scheduler{Limits: Limits{Slots: 16}}}
		for i := range 3 * crowd {
			m.submit(queuing.Client(1+i%crowd), false, "")
		}
		for i := range crowd {
			m.submit(queuing.Client(1+i), true, "")
		}
		j, overtaken := m.submit(newcomer, large, ""), 0
		for j.place != nil {
			done := m.running[0]
			m.end(done)
			if last := m.running[len(m.running)-1]; last != j && last.large == large {
				overtaken++
			}
		}
		if overtaken > 1 {
			t.Errorf("large: %v: %d jobs of its size started before the newcomer's, want at most 1", large, overtaken)
		}
	}
}

func TestEndlessNewcomersLeaveABusyClientHalfOfItsTurns(t *testing.T) {
	t.Parallel()
	const busy, turns, waiting = 1, 100, 1
	m := &model{scheduler: scheduler{Limits: Limits{Slots: 1}}}
	for range turns {
		m.submit(busy, false, "")
	}
	served, newcomer := 0, queuing.Client(busy)
	for range turns {
		for m.turns.Len() <= waiting {
			newcomer++
			m.submit(newcomer, false, "")
		}
		m.end(m.running[0])
		served += m.holding(func(j *job) bool { return j.client == busy })
	}
	if served < turns/4 {
		t.Errorf("the busy client had %d of %d turns, want at least half of its fair share", served, turns)
	}
}

func TestCountsOfClientsAreBoundedAndEndWithTheQueue(t *testing.T) {
	t.Parallel()
	m := &model{scheduler: scheduler{Limits: Limits{Slots: 1}}}
	m.submit(1, false, "")
	m.submit(1, false, "")
	for i := range 2 * maxCountedClients {
		m.end(m.submit(queuing.Client(2+i), false, ""))
	}
	if len(m.requested.clients) > maxCountedClients {
		t.Errorf("%d clients are counted, want at most %d", len(m.requested.clients), maxCountedClients)
	}
	m.end(m.running[0])
	m.submit(1, false, "")
	if len(m.requested.clients) != 1 || m.requested.of(1) != 1 {
		t.Errorf("%d clients are counted after the queue was empty, want only the new job's", len(m.requested.clients))
	}
}

// While jobs are queued, each slot that is released is the last free one.
func TestSmallJobDoesNotWaitForTheEndOfItsClientsLargeJob(t *testing.T) {
	t.Parallel()
	const developer = 999
	m := &model{scheduler: scheduler{Limits: Limits{Slots: 16}}}
	m.submit(developer, true, "")
	for i := range 15 {
		m.submit(queuing.Client(1+i), false, "")
	}
	j := m.submit(developer, false, "")
	m.end(m.running[1])
	if j.place != nil {
		t.Error("the small job waits although a slot is free")
	}
}

// startCrowd lets clients finish their small jobs without queuing, and then fill the slots for large jobs.
func (m *model) startCrowd(clients int) {
	for i := range 24 * clients {
		m.end(m.submit(queuing.Client(1+i%clients), false, ""))
	}
	for i := range 16 * clients {
		m.submit(queuing.Client(1+i/16), true, "")
	}
}

func TestOnlyLightClientsStartLargeJobsBeyondThoseOfACrowd(t *testing.T) {
	t.Parallel()
	for _, wide := range []bool{false, true} {
		for _, crowd := range []int{16, 200} {
			m := &model{scheduler: scheduler{Limits: Limits{Slots: 48, Wide: wide}}}
			if m.startCrowd(crowd); m.activeLarge != 36 {
				t.Errorf("wide: %v: %d clients run %d large jobs, want 36", wide, crowd, m.activeLarge)
			}
			for i := range 10 {
				m.submit(queuing.Client(1000+i), true, "")
			}
			if want := map[bool]int{false: 36, true: 42}[wide]; m.activeLarge != want {
				t.Errorf("wide: %v: with light clients beside %d others, %d large jobs run, want %d", wide, crowd, m.activeLarge, want)
			}
		}
	}
}

func TestClientIsLightAgainAfterAPause(t *testing.T) {
	t.Parallel()
	const developer = 999
	for pause, wantStart := range map[time.Duration]bool{idleAfter / 2: false, idleAfter: true} {
		m := &model{scheduler: scheduler{Limits: Limits{Slots: 48, Wide: true}}}
		for range 100 {
			m.end(m.submit(developer, false, ""))
		}
		m.now = m.now.Add(pause)
		m.startCrowd(16)
		if started := m.submit(developer, true, "").place == nil; started != wantStart {
			t.Errorf("after a pause of %v, the job has started: %v, want %v", pause, started, wantStart)
		}
	}
}
