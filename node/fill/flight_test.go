package fill

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/route"
)

// A fill can keep running after its flight has ended. The late result must neither replace the
// original error nor remove a newer flight.
func TestEndedFlightIgnoresItsLateResult(t *testing.T) {
	t.Parallel()
	fs := &flights{running: map[flightKey]*flight{}}
	req := cacheapi.Request{Target: target.Target{Path: "a"}, Mode: cacheapi.Coordinate}
	f, _, err := fs.start(t.Context(), req, route.Coordinator{Self: true})
	if err != nil {
		t.Fatal(err)
	}
	firstErr := errors.New("why")
	f.finish(local.Small{}, firstErr)
	f.op.Cancel(nil)
	delete(fs.running, f.flightKey)
	next, started, err := fs.start(t.Context(), req, route.Coordinator{Self: true})
	if err != nil || !started {
		t.Fatal("no new flight", err)
	}
	fs.remove(f)
	f.finish(local.Small{Data: []byte("late")}, errors.New("too slow"))
	if s := f.snapshot(); !errors.Is(s.err, firstErr) || s.data != nil {
		t.Errorf("got %v, %q, want %v", s.err, s.data, firstErr)
	}
	if fs.join(req) != next {
		t.Error("removing the first flight also removed the second")
	}
}

// A purge ends a flight immediately, while its fill may still be committing the zip.
func TestEndedFlightClosesAZipFileThatArrivesLate(t *testing.T) {
	t.Parallel()
	file, err := os.Create(filepath.Join(t.TempDir(), "zip"))
	if err != nil {
		t.Fatal(err)
	}
	f := newFlight("a")
	f.finish(local.Small{}, errors.New("purged"))
	f.update(func() { f.file = file })
	if err := file.Close(); !errors.Is(err, os.ErrClosed) {
		t.Errorf("Close = %v, want %v", err, os.ErrClosed)
	}
}
