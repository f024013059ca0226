package readahead

import (
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/tools/txtar"

	"github.com/ringmod/ringmod/internal/target"
)

// recording has the requests that a go command with 8 CPUs and an empty module cache sent to a proxy, as "go -x" prints them.
//
// In its archive, each line of the file "modules" has a path and a version. If a command or its module graph needs that version,
// the size of its zip in KiB, the version in its go directive and the line numbers of its requirements follow.
// Each line of a command's file has the number of responses that preceded the request, its kind, and the line
// number of the module, or a path. Line numbers start at 0. Requests to the checksum database are omitted.
type recording struct {
	mods     map[module.Version]string
	zipSizes map[module.Version]int64
	requests []recordedRequest
}

type recordedRequest struct {
	target target.Target
	after  int // responses
	absent bool
}

func readRecording(t *testing.T, project, command string) *recording {
	t.Helper()
	archive, err := txtar.ParseFile(filepath.Join("testdata", project+".txtar"))
	if err != nil {
		t.Fatal(err)
	}
	rows := make(map[string][][]string)
	for _, f := range archive.Files {
		for line := range strings.Lines(string(f.Data)) {
			rows[f.Name] = append(rows[f.Name], strings.Fields(line))
		}
	}
	number := func(s string) int {
		n, err := strconv.Atoi(s)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	moduleAt := func(line string) module.Version {
		row := rows["modules"][number(line)]
		return module.Version{Path: row[0], Version: row[1]}
	}
	r := &recording{mods: map[module.Version]string{}, zipSizes: map[module.Version]int64{}}
	for _, row := range rows["modules"] {
		m, text := module.Version{Path: row[0], Version: row[1]}, "module "+row[0]+"\n"
		if len(row) > 2 {
			r.zipSizes[m] = int64(number(row[2])) << 10
			if row[3] != "-" {
				text += "go " + row[3] + "\n"
			}
			for _, line := range row[4:] {
				text += "require " + moduleAt(line).Path + " " + moduleAt(line).Version + "\n"
			}
		}
		r.mods[m] = text
	}
	for _, row := range rows[command] {
		request := recordedRequest{after: number(row[0]), absent: row[1] == "absent"}
		if kind, ok := map[string]target.Kind{"info": target.Info, "mod": target.Mod, "zip": target.Zip}[row[1]]; ok {
			request.target, err = target.ForVersion(moduleAt(row[2]), kind)
		} else {
			request.target, err = target.ForModule(row[2], target.List)
		}
		if err != nil {
			t.Fatal(err)
		}
		r.requests = append(r.requests, request)
	}
	return r
}

// open returns a zip of a program that imports each module whose zip the command has requested.
func (r *recording) open(_ context.Context, t target.Target) (io.ReadCloser, error) {
	source := "package main\n"
	for _, request := range r.requests {
		if request.target.Kind == target.Zip {
			source += fmt.Sprintf("import _ %q\n", request.target.Path)
		}
	}
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for name, text := range map[string]string{"go.mod": r.mods[t.Module()], "cmd/golangci-lint/main.go": source} {
		f, err := w.Create(t.Module().String() + "/" + name)
		if err != nil {
			return nil, err
		}
		_, _ = io.WriteString(f, text)
	}
	return io.NopCloser(&b), w.Close()
}

// replay sends each request once as many responses have arrived as in the recording, and returns the duration.
func (r *recording) replay(send func(request recordedRequest, conn uint64)) time.Duration {
	start, responses, received := time.Now(), make(chan struct{}, len(r.requests)), 0
	var running sync.WaitGroup
	for i, request := range r.requests {
		conn := uint64(i - request.after + 1) // the first idle one
		for ; received < request.after; received++ {
			<-responses
		}
		running.Go(func() {
			send(request, conn)
			responses <- struct{}{}
		})
		synctest.Wait() // keeps the order
	}
	running.Wait()
	return time.Since(start)
}

func (w *fixture) replayRequest(request recordedRequest, conn uint64) {
	client, t := Client{ID: 1, Conn: conn}, request.target
	if t.Kind != target.List {
		w.request(client, t.Module(), t.Kind)
		return
	}
	q := w.reader.Ask(client, t, false)
	<-time.After(latency)
	if request.absent {
		q.Absent(true)
	} else {
		q.Answer([]byte("v2.5.0\n"), 0, true)
	}
}

// wastedMods returns how many go.mod files were prefetched that the command does not request.
func (w *fixture) wastedMods(r *recording) int {
	w.reader.fetches.Wait()
	for _, request := range r.requests {
		delete(w.prefetches, request.target.String())
	}
	return w.prefetched(target.Mod)
}

func median[T cmp.Ordered](values []T) T {
	return slices.Sorted(slices.Values(values))[len(values)/2]
}

// The durations are virtual, and count only round trips. Each fetch of a new version takes a second one for its proof.
// The scheduler orders the responses that arrive at the same instant, so replays differ by a few round trips and files.
func TestRecordedCommandsAreQuickerThanDirectAndWasteLittle(t *testing.T) {
	t.Parallel()
	const replays, maxWastedZips = 5, 20
	for _, tt := range []struct {
		project, command string
		ratio            float64 // to the duration without a gateway
		wastedMods       int
	}{
		{"restic", "download", 0.25, 48},
		{"restic", "build", 0.8, 8},
		{"restic", "tidy", 0.9, 8},
		{"caddy", "tidy", 0.8, 16},
		{"golangci-lint", "install", 0.21, 8},
	} {
		t.Run(tt.project+"/"+tt.command, func(t *testing.T) {
			t.Parallel()
			r := readRecording(t, tt.project, tt.command)
			var ratios []float64
			var mods, zips []int
			for range replays {
				synctest.Test(t, func(t *testing.T) {
					direct := r.replay(func(recordedRequest, uint64) { <-time.After(latency) })
					w := newFixture(t, r.mods)
					w.zipSizes, w.proofs, w.reader.cfg.Open = r.zipSizes, map[module.Version]chan struct{}{}, r.open
					ratios = append(ratios, r.replay(w.replayRequest).Seconds()/direct.Seconds())
					mods = append(mods, w.wastedMods(r))
					zips = append(zips, w.prefetched(target.Zip))
				})
			}
			if median(ratios) > tt.ratio {
				t.Errorf("got %.2f of the direct duration, want a median of at most %.2f", ratios, tt.ratio)
			}
			if median(mods) > tt.wastedMods {
				t.Errorf("got %d wasted go.mod files, want a median of at most %d", mods, tt.wastedMods)
			}
			if median(zips) > maxWastedZips {
				t.Errorf("got %d wasted zips, want a median of at most %d", zips, maxWastedZips)
			}
		})
	}
}

func TestTidyIsAsQuickAfterAnInstallFromTheSameAddress(t *testing.T) {
	t.Parallel()
	tidy := readRecording(t, "restic", "tidy")
	tool := module.Version{Path: "example.com/tool", Version: "v1.0.0"}
	tidy.mods[tool] = "module example.com/tool\n"
	duration := func(earlier ...target.Kind) (d time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t, tidy.mods)
			w.zipSizes, w.proofs = tidy.zipSizes, map[module.Version]chan struct{}{}
			for _, kind := range earlier {
				w.request(Client{ID: 1, Conn: 1}, tool, kind)
			}
			if len(earlier) > 0 {
				w.request(Client{ID: 1, Conn: 1}, module.Version{Path: "example.com/dependency", Version: "v1.0.0"}, target.Info)
			}
			d = tidy.replay(w.replayRequest)
		})
		return d
	}
	if alone, after := duration(), duration(target.Info, target.Mod, target.Zip); after > alone*21/20 {
		t.Errorf("got %v, against %v alone", after, alone)
	}
}
