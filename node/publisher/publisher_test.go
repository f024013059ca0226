package publisher

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/archive/archivetest"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/modpack"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

var lib = module.Version{Path: "example.com/lib", Version: "v1.0.0"}

const files = "example.com/lib/@v/"

// moduleZip returns a zip with files under the prefix MODULE@VERSION/.
func moduleZip(t *testing.T, m module.Version, files map[string]string) []byte {
	t.Helper()
	var names []string
	for _, name := range slices.Sorted(maps.Keys(files)) {
		names = append(names, m.String()+"/"+name, files[name])
	}
	return makeZip(t, names...)
}

// sampleZip returns a valid zip of m. Each of its files has a comment with the given text.
func sampleZip(t *testing.T, m module.Version, text string) []byte {
	t.Helper()
	return moduleZip(t, m, map[string]string{"go.mod": "module " + m.Path + " // " + text + "\n", "lib.go": "package lib // " + text + "\n"})
}

func hash(t *testing.T, m module.Version, content []byte) string {
	t.Helper()
	h1, err := verify.New(1).Zip(t.Context(), m, bytes.NewReader(content), int64(len(content)), cacheapi.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return h1
}

// fixture holds the archive, upstream files and purges that a test's publishers share.
type fixture struct {
	t      *testing.T
	store  archive.Store
	purges *purge.Set
	vet    func() error

	mu       sync.Mutex
	upstream map[string][]byte // by target
	absent   map[string]bool   // targets with a cached 404
	served   []string          // targets that nodes have served, in order
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	store, err := archive.Open(archive.Config{URL: "file://" + t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	return &fixture{t: t, store: store, purges: purge.NewSet(), upstream: map[string][]byte{}, absent: map[string]bool{}}
}

// addUpstream adds the .zip and .info of m to upstream.
func (w *fixture) addUpstream(m module.Version, content []byte) {
	w.t.Helper()
	for kind, data := range map[target.Kind][]byte{target.Zip: content, target.Info: fmt.Appendf(nil, `{"Version":%q}`, m.Version)} {
		t, err := target.ForVersion(m, kind)
		if err != nil {
			w.t.Fatal(err)
		}
		w.upstream[t.String()] = data
	}
}

// fakeNode serves files from the archive or else from upstream, like *node.Node.
type fakeNode struct {
	*fixture

	archive archive.Store
}

func (n *fakeNode) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	name := req.Target.String()
	notFound := &cacheapi.Error{Reason: cacheapi.NotFound}
	if n.absent[name] && req.Refresh == 0 {
		return nil, notFound
	}
	data, err := archive.Read(ctx, n.archive, name, 1<<30)
	if errors.Is(err, fs.ErrNotExist) {
		var ok bool
		if data, ok = n.upstream[name]; !ok {
			n.absent[name] = true
			return nil, notFound
		}
	} else if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Broken, Err: err}
	}
	n.served = append(n.served, name)
	obj := &cacheapi.Object{Size: int64(len(data)), Body: struct {
		io.ReaderAt
		io.ReadCloser
	}{bytes.NewReader(data), io.NopCloser(bytes.NewReader(data))}}
	if req.Target.Kind == target.Zip {
		obj.H1 = hash(n.t, req.Target.Module(), data) //nolint:contextcheck // hash uses the test's context
	}
	return obj, nil
}

func (n *fakeNode) Vet(context.Context, target.Target, string) (bool, error) {
	if n.vet == nil {
		return false, nil
	}
	return false, n.vet()
}

// publisher returns a new Publisher, as if in a separate process, and a wrapper of its archive
// through which the test can inject faults.
func (w *fixture) publisher() (*Publisher, *archivetest.Moody) {
	w.t.Helper()
	faulty := &archivetest.Moody{Store: w.store}
	p := New(Config{Archive: faulty, Node: &fakeNode{w, faulty}, Purges: w.purges, Verifier: verify.New(1), Logger: slog.New(slog.DiscardHandler)})
	if err := p.checkEnabled(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
	return p, faulty
}

const (
	created   = ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CREATED
	unchanged = ringmodv1.PublishOutcome_PUBLISH_OUTCOME_HELD
	conflict  = ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CONFLICT
)

func publish(ctx context.Context, p *Publisher, m module.Version, content []byte) (*ringmodv1.PublishResponse, error) {
	return p.Publish(ctx, m, bytes.NewReader(content), int64(len(content)))
}

// wantPublish publishes content and checks the outcome. It also checks that the returned hash is
// that of winner, the zip that the version should end up with.
func (w *fixture) wantPublish(p *Publisher, m module.Version, content []byte, outcome ringmodv1.PublishOutcome, winner []byte) {
	w.t.Helper()
	resp, err := publish(w.t.Context(), p, m, content)
	if err != nil || resp.GetOutcome() != outcome || resp.GetH1() != hash(w.t, m, winner) {
		w.t.Errorf("publishing %s: got %v, %v, want %v and %s", m, resp, err, outcome, hash(w.t, m, winner))
	}
}

// wantArchived checks that the archive has exactly the given versions of lib, each with all three
// files, and that its version list and @latest match them.
func (w *fixture) wantArchived(contents map[string][]byte) {
	w.t.Helper()
	var want []string
	for version, content := range contents {
		want = append(want, files+version+".info", files+version+".mod", files+version+".zip")
		m := module.Version{Path: lib.Path, Version: version}
		mod, err := modpack.GoMod(m, bytes.NewReader(content), int64(len(content)))
		if err != nil {
			w.t.Fatal(err)
		}
		if got := w.read(files + version + ".mod"); got != string(mod) {
			w.t.Errorf("%s.mod is %q, its zip has %q", version, got, mod)
		}
		if got := hash(w.t, m, []byte(w.read(files+version+".zip"))); got != hash(w.t, m, content) {
			w.t.Errorf("%s.zip is not the winning content", version)
		}
	}
	if len(contents) > 0 {
		want = append(want, lib.Path+"/@latest", files+"list")
		if got := strings.Fields(w.read(files + "list")); !slices.Equal(got, slices.Sorted(maps.Keys(contents))) {
			w.t.Errorf("the list is %q", got)
		}
		if newest := slices.Max(slices.Collect(maps.Keys(contents))); w.read(lib.Path+"/@latest") != w.read(files+newest+".info") {
			w.t.Errorf("@latest is %s, want that of %s", w.read(lib.Path+"/@latest"), newest)
		}
	}
	var got []string
	for file, err := range w.store.List(w.t.Context(), "", "") {
		if err != nil {
			w.t.Fatal(err)
		}
		got = append(got, file.Name)
	}
	slices.Sort(want)
	if !slices.Equal(got, want) {
		w.t.Errorf("the archive has %q, want %q", got, want)
	}
}

func (w *fixture) read(name string) string {
	w.t.Helper()
	data, err := archive.Read(w.t.Context(), w.store, name, 1<<30)
	if err != nil {
		w.t.Error(err)
	}
	return string(data)
}

func (w *fixture) purge(m module.Version) {
	w.t.Helper()
	names, err := purge.Names(m)
	if err == nil {
		_, err = w.purges.Write(names, false, "a secret")
	}
	if err != nil {
		w.t.Error(err)
	}
}

func TestPublishingAVersionAgainDoesNotChangeIt(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	p, _ := w.publisher()
	next := module.Version{Path: lib.Path, Version: "v1.1.0"}
	first, other, second := sampleZip(t, lib, "first"), sampleZip(t, lib, "other"), sampleZip(t, next, "second")
	w.wantPublish(p, lib, first, created, first)
	w.wantPublish(p, lib, first, unchanged, first)
	w.wantPublish(p, lib, other, conflict, first)
	w.wantPublish(p, next, second, created, second)
	w.wantArchived(map[string][]byte{"v1.0.0": first, "v1.1.0": second})
}

func TestPublishedVersionIsPrefetched(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		p, _ := w.publisher()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go p.Run(ctx) //nolint:errcheck // Run always returns nil
		first := sampleZip(t, lib, "first")
		w.wantPublish(p, lib, first, created, first)
		synctest.Wait()
		if want := []string{files + "v1.0.0.info", files + "v1.0.0.mod", files + "v1.0.0.zip"}; !slices.Equal(w.served, want) {
			t.Errorf("the node served %q, want %q", w.served, want)
		}
	})
}

func TestConcurrentPublishesOfAVersionWriteOnlyOneZip(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	p, faulty := w.publisher()
	var attempts, wins atomic.Int32
	faulty.Is(func(op, name string) error {
		if op == "create" && name == files+"v1.0.0.zip" {
			attempts.Add(1)
		}
		return nil
	})
	var publishing sync.WaitGroup
	for i := range 20 {
		publishing.Go(func() {
			resp, err := publish(t.Context(), p, lib, sampleZip(t, lib, strconv.Itoa(i)))
			if resp.GetOutcome() == created {
				wins.Add(1)
			} else if err != nil || resp.GetOutcome() != conflict {
				t.Errorf("publisher %d got %v, %v", i, resp, err)
			}
		})
	}
	publishing.Wait()
	if wins.Load() != 1 || attempts.Load() != 1 {
		t.Errorf("%d calls created the version and %d wrote a zip, want 1 each", wins.Load(), attempts.Load())
	}
}

// faultPoints lists the points at which tests inject faults: before and after each write that
// Publish makes. Each point is an archive operation and a file name.
var faultPoints = [][2]string{
	{"create", files + "v1.0.0.zip"},
	{"created", files + "v1.0.0.zip"},
	{"create", files + "v1.0.0.mod"},
	{"created", files + "v1.0.0.mod"},
	{"create", files + "v1.0.0.info"},
	{"created", files + "v1.0.0.info"},
	{"update", files + "list"},
	{"updated", files + "list"},
	{"update", lib.Path + "/@latest"},
	{"updated", lib.Path + "/@latest"},
}

// forEachFaultPoint runs test twice for each fault point: with identical and with different content
// for the two publishers.
func forEachFaultPoint(t *testing.T, test func(t *testing.T, w *fixture, point [2]string, first, second []byte)) {
	t.Helper()
	for _, point := range faultPoints {
		for _, text := range []string{"first", "other"} {
			t.Run(point[0]+" "+point[1][strings.LastIndex(point[1], "/")+1:]+" "+text, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					test(t, newFixture(t), point, sampleZip(t, lib, "first"), sampleZip(t, lib, text))
				})
			})
		}
	}
}

// onceAt returns a hook that runs the do callback the first time that the given point is reached,
// and returns the callback's error.
func onceAt(point [2]string, do func() error) archivetest.Mood {
	var once sync.Once
	return func(op, name string) (err error) {
		if op == point[0] && name == point[1] {
			once.Do(func() { err = do() })
		}
		return err
	}
}

// secondOutcome returns the expected outcome of publishing a version that another publisher has
// already created.
func secondOutcome(first, second []byte) ringmodv1.PublishOutcome {
	if bytes.Equal(first, second) {
		return unchanged
	}
	return conflict
}

func TestNextPublisherCompletesAPartlyPublishedVersion(t *testing.T) {
	t.Parallel()
	forEachFaultPoint(t, func(t *testing.T, w *fixture, point [2]string, first, second []byte) {
		t.Helper()
		dying, faulty := w.publisher()
		dead := false
		faulty.Is(func(op, name string) error {
			if dead = dead || op == point[0] && name == point[1]; dead {
				return errors.New("killed")
			}
			return nil
		})
		if resp, err := publish(t.Context(), dying, lib, first); cacheapi.ReasonOf(err) != cacheapi.Busy {
			t.Errorf("the first publisher got %v, %v", resp, err)
		}
		next, _ := w.publisher()
		if point == faultPoints[0] {
			w.wantPublish(next, lib, second, created, second)
			first = second
		} else {
			w.wantPublish(next, lib, second, secondOutcome(first, second), first)
		}
		w.wantArchived(map[string][]byte{"v1.0.0": first})
	})
}

func TestExactlyOneOfTwoInterleavedPublishersWins(t *testing.T) {
	t.Parallel()
	forEachFaultPoint(t, func(t *testing.T, w *fixture, point [2]string, first, second []byte) {
		t.Helper()
		slow, faulty := w.publisher()
		quick, _ := w.publisher()
		paused, resume := make(chan struct{}), make(chan struct{})
		faulty.Is(onceAt(point, func() error { close(paused); <-resume; return nil }))
		var publishing sync.WaitGroup
		publishing.Go(func() {
			if point == faultPoints[0] {
				w.wantPublish(slow, lib, first, secondOutcome(first, second), second)
			} else {
				w.wantPublish(slow, lib, first, created, first)
			}
		})
		<-paused
		if point == faultPoints[0] {
			w.wantPublish(quick, lib, second, created, second)
		} else {
			w.wantPublish(quick, lib, second, secondOutcome(first, second), first)
		}
		close(resume)
		publishing.Wait()
		if point == faultPoints[0] {
			first = second
		}
		w.wantArchived(map[string][]byte{"v1.0.0": first})
	})
}

func TestPublishSucceedsAfterABriefArchiveOutage(t *testing.T) {
	t.Parallel()
	forEachFaultPoint(t, func(t *testing.T, w *fixture, point [2]string, first, _ []byte) {
		t.Helper()
		p, faulty := w.publisher()
		var until time.Time
		faulty.Is(func(op, name string) error {
			if until.IsZero() && op == point[0] && name == point[1] {
				until = time.Now().Add(retryWindow - 2*time.Second)
			}
			if time.Now().Before(until) {
				return errors.New("503 Slow Down")
			}
			return nil
		})
		w.wantPublish(p, lib, first, created, first)
		w.wantArchived(map[string][]byte{"v1.0.0": first})
	})
}

func TestPublishTimesOutIfTheArchiveHangs(t *testing.T) {
	t.Parallel()
	forEachFaultPoint(t, func(t *testing.T, w *fixture, point [2]string, first, _ []byte) {
		t.Helper()
		p, faulty := w.publisher()
		wake := make(chan struct{})
		faulty.Is(onceAt(point, func() error { <-wake; return nil }))
		began := time.Now()
		resp, err := publish(t.Context(), p, lib, first)
		if took := time.Since(began); cacheapi.ReasonOf(err) != cacheapi.Busy || took > time.Minute {
			t.Errorf("got %v, %v after %v, want a Busy error within a minute", resp, err, took)
		}
		close(wake)
		synctest.Wait() // let the abandoned goroutine finish
	})
}

func TestProbeOfAHungArchiveTimesOutAndIsRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		wake := make(chan struct{})
		faulty := &archivetest.Moody{Store: w.store}
		faulty.Is(func(string, string) error { <-wake; return nil })
		p := New(Config{Archive: faulty, Node: &fakeNode{w, faulty}, Purges: w.purges, Verifier: verify.New(1), Logger: slog.New(slog.DiscardHandler)})
		began := time.Now()
		var wg sync.WaitGroup
		for range 20 {
			wg.Go(func() {
				if err := p.Check(t.Context(), lib); cacheapi.ReasonOf(err) != cacheapi.Busy {
					t.Errorf("got %v, want a Busy error", err)
				}
			})
		}
		wg.Wait()
		if took := time.Since(began); took > probeTimeout {
			t.Errorf("20 checks took %v, want at most %v", took, probeTimeout)
		}
		close(wake)
		if err := p.Check(t.Context(), lib); err != nil {
			t.Errorf("after the archive recovered: %v", err)
		}
		synctest.Wait() // let the abandoned goroutine finish
	})
}

func TestVersionThatUpstreamHasIsNotOverwritten(t *testing.T) {
	t.Parallel()
	theirs := sampleZip(t, lib, "theirs")
	for name, prepare := range map[string]func(w *fixture, p *Publisher){
		"known": func(*fixture, *Publisher) {},
		"cached 404": func(w *fixture, _ *Publisher) {
			w.absent[files+"v1.0.0.info"], w.absent[files+"v1.0.0.zip"] = true, true
		},
		"archived in part": func(w *fixture, _ *Publisher) {
			if _, err := w.store.Create(w.t.Context(), files+"v1.0.0.info", archive.Bytes(w.upstream[files+"v1.0.0.info"])); err != nil {
				w.t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			p, faulty := w.publisher()
			w.addUpstream(lib, theirs)
			prepare(w, p)
			w.wantPublish(p, lib, theirs, unchanged, theirs)
			w.wantPublish(p, lib, sampleZip(t, lib, "ours"), conflict, theirs)
			for name := range faulty.Created() {
				if strings.HasPrefix(name, files) {
					t.Errorf("the publisher wrote %s, but upstream's files are left to the archiver", name)
				}
			}
			if _, err := w.store.Open(t.Context(), files+"list"); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("the list exists although no version is completely archived (%v)", err)
			}
		})
	}
}

func TestVersionPurgedDuringPublishIsRemoved(t *testing.T) {
	t.Parallel()
	for _, point := range faultPoints {
		t.Run(strings.Join(point[:], " "), func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			p, faulty := w.publisher()
			other := module.Version{Path: lib.Path, Version: "v1.0.0-rc1"}
			stays := sampleZip(t, other, "stays")
			w.wantPublish(p, other, stays, created, stays)
			faulty.Is(onceAt(point, func() error { w.purge(lib); return nil }))
			if resp, err := publish(t.Context(), p, lib, sampleZip(t, lib, "")); cacheapi.ReasonOf(err) != cacheapi.Purged {
				t.Errorf("got %v, %v, want a Purged error", resp, err)
			}
			w.wantArchived(map[string][]byte{other.Version: stays})
		})
	}
}
