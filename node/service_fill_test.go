package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/serve"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// pacedBody yields one of its pieces per Read, and then s.err. Each Read first sleeps for s.pause.
type pacedBody struct {
	pieces [][]byte
	pause  time.Duration
	err    error
}

func (s *pacedBody) Read(p []byte) (int, error) {
	time.Sleep(s.pause)
	if len(s.pieces) == 0 {
		return 0, s.err
	}
	n := copy(p, s.pieces[0])
	s.pieces = s.pieces[1:]
	return n, nil
}

func (*pacedBody) Close() error { return nil }

// pacedUpstream is an upstream whose bodies yield 100 KiB every 10 seconds and end with d.err.
type pacedUpstream struct {
	size   int64
	pieces int
	err    error
}

func (pacedUpstream) Offline() bool { return false }

func (d pacedUpstream) Fetch(context.Context, target.Target, upstream.Validators, cacheapi.Options) (*upstream.Response, error) {
	pieces := slices.Repeat([][]byte{bytes.Repeat([]byte{'x'}, 100<<10)}, d.pieces)
	return &upstream.Response{Source: "up", Size: d.size, Body: &pacedBody{pieces, 10 * time.Second, d.err}}, nil
}

func TestServiceReportsATruncatedOrInvalidZipAsAnUpstreamError(t *testing.T) {
	t.Parallel()
	reset := &cacheapi.Error{Reason: cacheapi.Broken, Source: "up", Text: "reset"}
	for name, up := range map[string]pacedUpstream{
		"cut": {1 << 20, 5, reset}, "cut, size unknown": {-1, 5, reset}, "short": {1 << 20, 5, io.EOF}, "not a zip": {500 << 10, 5, io.EOF},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n, mem := newNode(t, node.Config{Source: up})
				cc := serveCache(t, serve.Config{Cache: n})
				zip := fileOf(t, modPath, modVers, target.Zip)
				got, _, err := fetchWire(t.Context(), cc, cacheapi.Request{Target: zip}, wire.Options{Node: "n1"})
				e, ok := errors.AsType[*cacheapi.Error](err)
				if !ok || e.Reason.Absent() || e.Reason == cacheapi.Internal || e.Source == "" {
					t.Errorf("got %d bytes, %v, want an upstream error", len(got), err)
				}
				if len(got) == 0 || len(got) > 500<<10-64<<10 {
					t.Errorf("got %d bytes of 500 KiB, want those before the last 64 KiB", len(got))
				}
				if isStored(t, mem, zip.String()) {
					t.Error("it is stored")
				}
			})
		})
	}
}

func TestServiceStreamsAZipOfUnknownSize(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, oneModule(1<<20))
	fake.Fault(".zip", upstreamtest.Fault{Chunked: true})
	n, _ := newNode(t, node.Config{Source: loopbackClient(t, fake.URL)})
	cc := serveCache(t, serve.Config{Cache: n})
	got, _, err := fetchWire(t.Context(), cc, cacheapi.Request{Target: fileOf(t, modPath, modVers, target.Zip)}, wire.Options{CRCOnly: true, Silence: longTimeout.Silence})
	if want := fake.Zip(modPath, modVers); err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes, %v, want %d", len(got), err, len(want))
	}
}

// The fill stalls for a minute before the header and before each read. A failed fill must still end
// with an error.
func TestServiceStreamDoesNotTimeOutDuringASlowFill(t *testing.T) {
	t.Parallel()
	broken := &cacheapi.Error{Reason: cacheapi.Broken, Source: "up", Text: "reset"}
	for _, test := range []struct {
		name string
		size int64
		err  error
		want func(error) bool
	}{
		{"good", 300, io.EOF, func(err error) bool { return err == nil }},
		{"good, size unknown", -1, io.EOF, func(err error) bool { return err == nil }},
		{"short", 301, io.EOF, func(err error) bool { _, ok := errors.AsType[*wire.PeerError](err); return ok }},
		{"broken", 301, broken, func(err error) bool { return cacheapi.ReasonOf(err) == cacheapi.Broken }},
		{"broken, size unknown", -1, broken, func(err error) bool { return cacheapi.ReasonOf(err) == cacheapi.Broken }},
		{"broken at the end", 300, broken, func(err error) bool { return cacheapi.ReasonOf(err) == cacheapi.Broken }},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				piece := bytes.Repeat([]byte{'x'}, 100)
				cc := serveCache(t, serve.Config{Cache: cacheFunc(func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
					time.Sleep(time.Minute)
					return &cacheapi.Object{Size: test.size, Source: cacheapi.Upstream, Body: &pacedBody{[][]byte{piece, piece, piece}, time.Minute, test.err}}, nil
				})})
				start := time.Now()
				got, _, err := fetchWire(t.Context(), cc, cacheapi.Request{Target: fileOf(t, modPath, modVers, target.Zip)}, wire.Options{})
				if !test.want(err) {
					t.Errorf("got %d bytes, %v", len(got), err)
				}
				if d := time.Since(start); d < 5*time.Minute {
					t.Errorf("ended after %v, want 5m", d)
				}
			})
		})
	}
}

func TestServiceHeartbeatsReportFillProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cc := serveCache(t, serve.Config{Cache: cacheFunc(func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
			time.Sleep(2500 * time.Millisecond)
			return &cacheapi.Object{Size: 5, Source: cacheapi.Inflight, Body: &pacedBody{[][]byte{[]byte("abc"), []byte("de")}, 1500 * time.Millisecond, io.EOF}}, nil
		})})
		stream, err := ringmodv1.NewCacheServiceClient(cc).Get(t.Context(), &ringmodv1.GetRequest{
			Target: fileOf(t, modPath, modVers, target.Zip).String(), Mode: ringmodv1.Mode_MODE_ALLOW_FILL,
		})
		if err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		var got []string
		for {
			m, err := stream.Recv()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			at := time.Since(start)
			switch {
			case m.GetProgress() != nil:
				p := m.GetProgress()
				got = append(got, fmt.Sprintf("%v %v %d/%d", at, p.GetPhase(), p.GetFetched(), p.GetTotal()))
			case m.GetHeader() != nil:
				got = append(got, fmt.Sprintf("%v header %d %v", at, m.GetHeader().GetSize(), m.GetHeader().GetSource()))
			case m.GetChunk() != nil:
				got = append(got, fmt.Sprintf("%v chunk %d %q", at, m.GetChunk().GetOffset(), m.GetChunk().GetData()))
			case m.GetTrailer() != nil:
				got = append(got, fmt.Sprintf("%v trailer %d", at, m.GetTrailer().GetSize()))
			}
		}
		want := []string{
			"1s FILL_PHASE_WAITING 0/0", "2s FILL_PHASE_WAITING 0/0", "2.5s header 5 SOURCE_INFLIGHT",
			"3.5s FILL_PHASE_RECEIVING 0/5", "4s chunk 0 \"abc\"", "5s FILL_PHASE_RECEIVING 3/5", "5.5s chunk 3 \"de\"",
			"6.5s FILL_PHASE_RECEIVING 5/5", "7s trailer 5",
		}
		if !slices.Equal(got, want) {
			t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	})
}

func TestServiceSendsNoHeartbeatsWhileADiskReadHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cc := serveCache(t, serve.Config{Cache: cacheFunc(func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
			return &cacheapi.Object{Size: 1 << 20, SHA256: [32]byte{1}, Source: cacheapi.Disk, Body: &pacedBody{pause: time.Minute, err: io.EOF}}, nil
		})})
		defer time.Sleep(time.Minute) // wait for the blocked handler
		_, _, err := fetchWire(t.Context(), cc, cacheapi.Request{Target: fileOf(t, modPath, modVers, target.Zip)}, wire.Options{})
		if !errors.Is(err, wire.ErrSilent) {
			t.Errorf("got %v, want ErrSilent", err)
		}
	})
}

// slowDisk is a store whose Open is slow: it repeatedly sleeps and then reports progress.
type slowDisk struct {
	*store.Disk

	steps int
	step  time.Duration
}

func (d slowDisk) Open(ctx context.Context, name string) (*store.Object, error) {
	for range d.steps {
		time.Sleep(d.step)
		store.Progress(ctx)()
	}
	return d.Disk.Open(ctx, name)
}

func TestServiceSendsHeartbeatsWhileTheDiskIsSlowButNotIfItHangs(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		steps int
		step  time.Duration
		want  error
	}{
		"hangs":   {1, time.Minute, wire.ErrSilent},
		"is slow": {60, time.Second / 2, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				disk := slowDisk{storetest.NewDisk(t), tc.steps, tc.step}
				file := fileOf(t, modPath, modVers, target.Zip)
				storetest.Put(t, disk, file.String(), "a zip", "")
				n := node.New(node.Config{Store: disk, Documents: disk, Source: newScripted(nil)})
				t.Cleanup(func() { stopNode(n) })
				cc := serveCache(t, serve.Config{Cache: n})
				defer time.Sleep(time.Minute) // wait for the blocked handler
				_, _, err := fetchWire(t.Context(), cc, cacheapi.Request{Target: file}, wire.Options{})
				if !errors.Is(err, tc.want) {
					t.Errorf("got %v, want %v", err, tc.want)
				}
			})
		})
	}
}

func TestServiceRelaysResultsFromANodeWithASlowUpstream(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const body = "module example.com/m\n"
		up := newScripted(map[string]string{modPath + "/@v/" + modVers + ".mod": body})
		up.delay = 20 * time.Second
		n, _ := newNode(t, node.Config{Source: up})
		cc := serveCache(t, serve.Config{Cache: n})
		mod := fileOf(t, modPath, modVers, target.Mod)
		got, _, err := fetchWire(t.Context(), cc, cacheapi.Request{Target: mod}, wire.Options{})
		if err != nil || string(got) != body {
			t.Errorf("got %q, %v, want %q", got, err, body)
		}
		_, _, err = fetchWire(t.Context(), cc, cacheapi.Request{Target: fileOf(t, modPath, "v1.9.0", target.Mod)}, wire.Options{})
		if e, ok := errors.AsType[*cacheapi.Error](err); !ok || e.Reason != cacheapi.NotFound || e.Source != "scripted" {
			t.Errorf("absent: %v, want NotFound from scripted", err)
		}
		_, _, err = fetchWire(t.Context(), cc, cacheapi.Request{Target: fileOf(t, modPath, "v1.8.0", target.Mod), Mode: cacheapi.OnlyIfCached}, wire.Options{})
		if cacheapi.ReasonOf(err) != cacheapi.NotCached {
			t.Errorf("only if cached: %v, want NotCached", err)
		}
	})
}

// The fill ends exactly when a heartbeat is due.
func TestServiceSendsNoHeartbeatAfterTheTrailer(t *testing.T) {
	t.Parallel()
	for range 50 {
		synctest.Test(t, func(t *testing.T) {
			piece := bytes.Repeat([]byte{'x'}, 100)
			cc := serveCache(t, serve.Config{Cache: cacheFunc(func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
				return &cacheapi.Object{Size: -1, Source: cacheapi.Upstream, Body: &pacedBody{[][]byte{piece}, wire.Heartbeat, io.EOF}}, nil
			})})
			got, _, err := fetchWire(t.Context(), cc, cacheapi.Request{Target: fileOf(t, modPath, modVers, target.Zip)}, wire.Options{})
			if err != nil || !bytes.Equal(got, piece) {
				t.Errorf("%d bytes, %v", len(got), err)
			}
		})
	}
}
