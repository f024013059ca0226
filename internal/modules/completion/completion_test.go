package completion_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
)

// member has the files that it has fetched. Its source has versions v1.0.0 and v1.1.0 of every module.
type member struct {
	mu      sync.Mutex
	files   map[string]string
	fetched []string
	done    map[string]error
}

func (m *member) Has(_ context.Context, t target.Target) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, ok := m.files[t.String()]
	return ok
}

func (m *member) Saved(_ context.Context, t target.Target) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch body, ok := m.files[t.String()]; {
	case !ok:
		return nil, completion.ErrNotSaved
	case body == "imported":
		return nil, completion.ErrNoSource
	default:
		return []byte(body), nil
	}
}

func (m *member) fetch(ctx context.Context, _ completion.Item, t target.Target) error {
	switch host, _, _ := strings.Cut(t.Path, "/"); host {
	case "slow.test":
		<-ctx.Done()
		return ctx.Err()
	case "gone.test":
		return &cacheapi.Error{Reason: cacheapi.NotFound}
	case "down.test":
		return &cacheapi.Error{Reason: cacheapi.Broken}
	}
	time.Sleep(time.Second)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.files[t.String()] = "v1.0.0\nv1.1.0\n"
	m.fetched = append(m.fetched, t.String())
	return nil
}

// run queues the first version of each module, and returns the queue's length after a minute.
func (m *member) run(paths ...string) (backlog int) {
	m.files, m.done = map[string]string{}, map[string]error{}
	q := completion.NewQueue(completion.Config{
		Holdings: func(completion.Item) completion.Holdings { return m }, Fetch: m.fetch,
		Source: completion.ByHost(func(string) bool { return true }), Log: slog.New(slog.DiscardHandler),
		Done: func(_ context.Context, item completion.Item, err error) {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.done[item.Path] = err
		},
	})
	defer q.Stop()
	for _, path := range paths {
		q.Add(completion.Item{Target: target.MustParse(path + "/@v/v1.0.0.zip")})
	}
	time.Sleep(time.Minute)
	return q.Len()
}

func modules(host string, n int) (paths []string) {
	for i := range n {
		paths = append(paths, fmt.Sprint(host, "/m", i))
	}
	return paths
}

func TestMissingNamesWhatAnOutageNeedsButNoZip(t *testing.T) {
	t.Parallel()
	const own = "@v/v1.0.0.info @v/v1.0.0.mod"
	for name, tt := range map[string]struct {
		subject string
		has     map[string]string
		want    string
	}{
		"new zip":      {"@v/v1.0.0.zip", nil, own + " @v/list"},
		"latest zip":   {"@v/v1.0.0.zip", map[string]string{"@v/list": "v1.0.0", "@v/v1.0.0.mod": ""}, "@v/v1.0.0.info"},
		"older zip":    {"@v/v1.0.0.zip", map[string]string{"@v/list": "v1.0.0\nv1.2.0\nv1.1.0"}, own + " @v/v1.2.0.info @v/v1.2.0.mod"},
		"imported zip": {"@v/v1.0.0.zip", map[string]string{"@v/list": "imported"}, own},
		"no tags":      {"@v/list", map[string]string{"@v/list": ""}, "@latest"},
		"whole module": {"@v/list", map[string]string{"@v/list": "v1.1.0", "@v/v1.1.0.info": "", "@v/v1.1.0.mod": ""}, ""},
	} {
		m := &member{files: map[string]string{}}
		for file, body := range tt.has {
			m.files["a.test/m/"+file] = body
		}
		missing, err := completion.Missing(t.Context(), m, target.MustParse("a.test/m/"+tt.subject))
		if got := strings.ReplaceAll(strings.Join(sliceutil.Map(missing, target.Target.String), " "), "a.test/m/", ""); got != tt.want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, tt.want)
		}
	}
}

func TestSlowSourceDelaysOnlyItsOwnModules(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &member{}
		if backlog := m.run(append(modules("slow.test", 50), modules("fast.test", 10)...)...); backlog != 50 || len(m.fetched) != 10*5 {
			t.Errorf("%d items are left after fetching %q", backlog, m.fetched)
		}
	})
}

func TestFilesOfDownloadedVersionsPrecedeMostLists(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &member{}
		m.run(modules("a.test", 20)...)
		firstList := slices.IndexFunc(m.fetched, func(name string) bool { return strings.HasSuffix(name, "/list") })
		if firstList < 2*16 {
			t.Errorf("fetched in the order %q", m.fetched)
		}
	})
}

func TestOnlyAFailureThatMayPassAsksForAnotherAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &member{}
		if backlog := m.run("gone.test/m", "down.test/m"); backlog != 0 || len(m.done) != 2 || m.done["gone.test/m"] != nil || m.done["down.test/m"] == nil {
			t.Errorf("%d items are left, and the results are %v", backlog, m.done)
		}
	})
}

func TestPacerAllowsTwoRequestsASecondAfterABurstAndYieldsToClients(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		p := &completion.Pacer{
			SourceOf: func(path string) string { return path },
			IsBusy:   func(source string) bool { return source == "busy" && time.Since(start) < time.Minute },
		}
		wait := func(source string, urgent bool) time.Duration {
			if err := p.Wait(t.Context(), source, 1, urgent); err != nil {
				t.Error(err)
			}
			return time.Since(start)
		}
		var waiting sync.WaitGroup
		for range 36 {
			waiting.Go(func() { wait("a", false) })
		}
		synctest.Wait()
		if other, urgent := wait("b", false), wait("a", true); other != 0 || urgent != time.Second {
			t.Errorf("another source waited for %v, and an urgent request for %v", other, urgent)
		}
		waiting.Wait()
		if got := time.Since(start); got != 10500*time.Millisecond {
			t.Errorf("37 requests took %v", got)
		}
		if got := wait("busy", true); got != time.Minute {
			t.Errorf("a request to a busy source started after %v", got)
		}
	})
}
