package chaos

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// workload chooses the objects that clients request: mostly ones that are cached from the start,
// and sometimes newly published ones.
type workload struct {
	fake   *upstreamtest.Server
	cached systest.Chooser

	mu     sync.Mutex
	fresh  systest.Objects
	recent []string // names of the newest objects in the fresh map
	last   time.Time
}

const (
	freshSize       = 1 << 20
	publishInterval = 2 * time.Second // minimum time between new versions, to limit disk usage
	maxRecent       = 12
	perFresh        = 100 // one in this many requests publishes a new version, if publishInterval has passed
	perRecent       = 5   // one in this many requests is for a recent version
	slowStep        = 64 << 10
	slowPause       = 10 * time.Millisecond // pause after each slowStep bytes when upstream writes a large response
)

// next returns the name and hash of the next object to request. It is a systest.Chooser.
func (s *workload) next(random *rand.Rand) (string, [32]byte) {
	switch {
	case random.IntN(perFresh) == 0:
		s.publish()
	case random.IntN(perRecent) != 0:
		return s.cached(random)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.recent) == 0 {
		return s.cached(random)
	}
	name := systest.Pick(random, s.recent)
	return name, s.fresh[name]
}

func (s *workload) publish() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.last) < publishInterval {
		return
	}
	s.last = time.Now()
	m := upstreamtest.Module{Path: fmt.Sprintf("example.com/new%d", len(s.fresh)/3), Version: "v1.0.0", Pad: freshSize}
	s.fake.Add(m)
	for name, sum := range systest.ObjectsOf(s.fake, []upstreamtest.Module{m}) {
		s.fresh[name] = sum
		s.recent = append(s.recent, name)
	}
	s.recent = s.recent[max(0, len(s.recent)-maxRecent):]
}

// slow delays large responses from h, so that node failures are likely to interrupt fills.
func slow(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { h.ServeHTTP(slowWriter{w}, r) })
}

type slowWriter struct{ http.ResponseWriter }

// Write implements io.Writer.
func (w slowWriter) Write(b []byte) (n int, err error) {
	for part := range slices.Chunk(b, slowStep) {
		written, err := w.ResponseWriter.Write(part)
		n += written
		if err != nil {
			return n, err
		}
		if len(b) > slowStep {
			time.Sleep(slowPause)
		}
	}
	return n, nil
}
