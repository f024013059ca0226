package upstream_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

// interruptions maps case names to functions that return a fault that interrupts a response after n
// bytes.
var interruptions = map[string]func(n int64) upstreamtest.Fault{
	"cut":          func(n int64) upstreamtest.Fault { return upstreamtest.Fault{CutAfter: n} },
	"cut, chunked": func(n int64) upstreamtest.Fault { return upstreamtest.Fault{CutAfter: n, Chunked: true} },
	"stall":        func(n int64) upstreamtest.Fault { return upstreamtest.Fault{StallAfter: n} },
	"cut, no ETag": func(n int64) upstreamtest.Fault {
		return upstreamtest.Fault{CutAfter: n, Header: http.Header{"Etag": nil}}
	},
	"cut, weak ETag": func(n int64) upstreamtest.Fault {
		return upstreamtest.Fault{CutAfter: n, Header: http.Header{"Etag": {`W/"1"`}}}
	},
	"cut, no headers": func(n int64) upstreamtest.Fault { return upstreamtest.Fault{CutAfter: n, NoETag: true} },
}

func TestInterruptedDownloadResumesAtVariousOffsets(t *testing.T) {
	t.Parallel()
	for name, breakAt := range interruptions {
		for _, noRange := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, no range %v", name, noRange), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					s, dial := inMemory(t)
					want := s.Zip("example.com/a", "v1.0.0")
					timeouts := upstream.Timeouts{Stall: 200 * time.Millisecond, Retry: 2 * time.Second}
					c := client(t, upstream.Config{List: s.URL, Dial: dial, Timeouts: timeouts, PerHost: 1})
					for _, at := range []int64{1, 2, 511, 512, 4096, 10_000, int64(len(want)) - 1} {
						s.Heal()
						s.Reset()
						first := breakAt(at)
						first.Times = 1
						s.Fault(zip, first)
						s.Fault(zip, upstreamtest.Fault{NoRange: noRange})
						got, err := read(t, c, zip)
						if err != nil || got != string(want) {
							t.Errorf("broken at %d: %d bytes of %d, %v", at, len(got), len(want), err)
						}
						if got := len(s.Requests()); got != 2 {
							t.Errorf("broken at %d: %d requests, want 2", at, got)
						}
					}
				})
			})
		}
	}
}

func TestResumeFailsIfTheFileChangedOrIsUnavailable(t *testing.T) {
	t.Parallel()
	flip := func(i int) func([]byte) []byte {
		return func(b []byte) []byte { b[i] ^= 1; return b }
	}
	tests := []struct {
		name   string
		first  upstreamtest.Fault
		then   upstreamtest.Fault
		reason cacheapi.Reason
		text   string
	}{
		{"prefix differs", upstreamtest.Fault{}, upstreamtest.Fault{NoRange: true, Corrupt: flip(999)}, cacheapi.Broken, "file changed during the download"},
		{"length differs", upstreamtest.Fault{}, upstreamtest.Fault{NoRange: true, Corrupt: func(b []byte) []byte { return append(b, 0) }}, cacheapi.Broken, "file changed during the download"},
		{"shorter, chunked", upstreamtest.Fault{Chunked: true}, upstreamtest.Fault{NoRange: true, Chunked: true, Corrupt: func(b []byte) []byte { return b[:10] }}, cacheapi.Broken, "file changed during the download"},
		{"other ETag in 206", upstreamtest.Fault{}, upstreamtest.Fault{Header: http.Header{"Etag": {`"other"`}}}, cacheapi.Broken, "file changed during the download"},
		{"other total", upstreamtest.Fault{}, upstreamtest.Fault{Header: http.Header{"Content-Range": {"bytes 1000-20300/99999"}}}, cacheapi.Broken, "file changed during the download"},
		{"other start", upstreamtest.Fault{}, upstreamtest.Fault{Header: http.Header{"Content-Range": {"bytes 999-20300/20301"}}}, cacheapi.Broken, "file changed during the download"},
		{"no Content-Range", upstreamtest.Fault{}, upstreamtest.Fault{Header: http.Header{"Content-Range": nil}}, cacheapi.Broken, "file changed during the download"},
		{"404", upstreamtest.Fault{}, upstreamtest.Fault{Status: 404}, cacheapi.Broken, "file changed during the download: Not Found"},
		{"410", upstreamtest.Fault{}, upstreamtest.Fault{Status: 410}, cacheapi.Broken, "file changed during the download"},
		{"403", upstreamtest.Fault{}, upstreamtest.Fault{Status: 403}, cacheapi.Broken, "file changed during the download"},
		{"416", upstreamtest.Fault{}, upstreamtest.Fault{Status: 416}, cacheapi.Broken, "416"},
		{"busy", upstreamtest.Fault{}, upstreamtest.Fault{Status: 429, Header: http.Header{"Retry-After": {"999"}}}, cacheapi.Busy, "429"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			s := upstreamtest.New(t, mods...)
			test.first.CutAfter, test.first.Times = 1000, 1
			s.Fault(zip, test.first)
			s.Fault(zip, test.then)
			got, err := read(t, client(t, upstream.Config{List: s.URL}), zip)
			checkError(t, err, test.reason, test.text)
			if want := s.Zip("example.com/a", "v1.0.0")[:1000]; got != "" && got != string(want) {
				t.Errorf("returned %d bytes that differ from the first response's 1000", len(got))
			}
		})
	}
}

// Every response is cut off after 2 MiB, so the download needs more than maxResumes resumptions.
func TestDownloadKeepsResumingWhileItMakesProgress(t *testing.T) {
	t.Parallel()
	big := upstreamtest.Module{Path: "example.com/big", Version: "v1.0.0", Pad: 24 << 20}
	s := upstreamtest.New(t, big)
	s.Fault(".zip", upstreamtest.Fault{CutAfter: 2 << 20})
	c := client(t, upstream.Config{List: s.URL, Timeouts: upstream.Timeouts{Retry: 2 * time.Second}})
	got, err := read(t, c, "example.com/big/@v/v1.0.0.zip")
	if err != nil || !bytes.Equal([]byte(got), s.Zip(big.Path, big.Version)) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}

func TestResumptionIsRetriedAfterAConnectionResetAndA503(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, dial := inMemory(t)
		s.Fault(zip, upstreamtest.Fault{CutAfter: 5000, Times: 1})
		s.Fault(zip, upstreamtest.Fault{Drop: true, Times: 1})
		s.Fault(zip, upstreamtest.Fault{Status: 503, Times: 1})
		got, err := read(t, client(t, upstream.Config{List: s.URL, Dial: dial, Timeouts: upstream.Timeouts{Retry: 2 * time.Second}}), zip)
		if err != nil || got != string(s.Zip("example.com/a", "v1.0.0")) {
			t.Errorf("%d bytes, %v", len(got), err)
		}
		if got := len(s.Requests()); got != 4 {
			t.Errorf("%d requests, want 4", got)
		}
	})
}

func TestDownloadOfAGzippedVersionListResumesWithoutARangeRequest(t *testing.T) {
	t.Parallel()
	const text = "v1.0.0\nv1.1.0\n"
	gz := gzipped(t, text)
	var n atomic.Int32
	base := serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Encoding", "gzip")
		w.Header().Set("ETag", `"1"`)
		if r.Header.Get("Range") != "" {
			t.Errorf("unexpected range request for a compressed body: %q", r.Header.Get("Range"))
		}
		w.Header().Set("Content-Length", fmt.Sprint(len(gz)))
		if n.Add(1) == 1 {
			_, _ = w.Write(gz[:len(gz)-4])
			return
		}
		_, _ = w.Write(gz)
	})
	if got, err := read(t, client(t, upstream.Config{List: base}), list); err != nil || got != text || n.Load() != 2 {
		t.Errorf("got %q, %v after %d requests", got, err, n.Load())
	}
}

// Some CDNs gzip a zip even if the request does not allow that encoding. Such a download must also
// resume after an interruption.
func TestZipWithGzipContentEncodingIsDecoded(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	want := string(s.Zip("example.com/a", "v1.0.0"))
	gz := gzipped(t, want)
	for _, cut := range []int{len(gz), len(gz) / 2} {
		var n atomic.Int32
		base := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Encoding", "gzip")
			w.Header().Set("ETag", `"1"`)
			w.Header().Set("Content-Length", fmt.Sprint(len(gz)))
			if n.Add(1) == 1 {
				_, _ = w.Write(gz[:cut])
				return
			}
			_, _ = w.Write(gz)
		})
		if got, err := read(t, client(t, upstream.Config{List: base}), zip); err != nil || got != want {
			t.Errorf("%d of %d bytes, then all: got %d bytes, %v, want %d", cut, len(gz), len(got), err, len(want))
		}
	}
}

func TestCancellationFailsTheReadAndReleasesTheHostConcurrencySlot(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	s.Fault(zip, upstreamtest.Fault{StallAfter: 100})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c := client(t, upstream.Config{List: s.URL, Timeouts: upstream.Timeouts{Stall: time.Minute}, PerHost: 1})
	resp, err := c.Fetch(ctx, target.MustParse(zip), upstream.Validators{}, cacheapi.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(resp.Body, make([]byte, 100)); err != nil {
		t.Fatal(err)
	}
	cancel()
	_, err = resp.Body.Read(make([]byte, 100))
	checkError(t, err, cacheapi.Slow, "canceled")
	if !errors.Is(err, context.Canceled) {
		t.Errorf("%v does not match context.Canceled", err)
	}
	if _, err := read(t, c, mod); err != nil {
		t.Errorf("its slot is still taken: %v", err)
	}
}

func TestReadingAClosedResponseBodyFails(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	c := client(t, upstream.Config{List: s.URL})
	resp, err := c.Fetch(t.Context(), target.MustParse(zip), upstream.Validators{}, cacheapi.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(resp.Body.Close(), resp.Body.Close()); err != nil {
		t.Error(err)
	}
	_, err = resp.Body.Read(make([]byte, 1))
	checkError(t, err, cacheapi.Broken, "read after close")
}

// The first resumption gets the whole file again and must skip the bytes that were already read.
// The second gets only the missing range.
func TestDownloadResumesAfterTwoInterruptions(t *testing.T) {
	t.Parallel()
	s := upstreamtest.New(t, mods...)
	s.Fault(mod, upstreamtest.Fault{CutAfter: 5, Times: 1})
	s.Fault(mod, upstreamtest.Fault{CutAfter: 9, NoRange: true, Times: 1})
	resp, err := client(t, upstream.Config{List: s.URL}).Fetch(t.Context(), target.MustParse(mod), upstream.Validators{}, cacheapi.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var got strings.Builder
	for p := make([]byte, 1); ; {
		n, err := resp.Body.Read(p)
		got.Write(p[:n])
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if want := "module example.com/a\n"; got.String() != want {
		t.Errorf("got %q, want %q", got.String(), want)
	}
}

func TestZipContinuesAfterAPipeIfTheNextProxyHasTheSameBytes(t *testing.T) {
	t.Parallel()
	differs := upstreamtest.Fault{Corrupt: func(b []byte) []byte { b[999] ^= 1; return b }}
	for name, test := range map[string]struct {
		list     string
		second   upstreamtest.Fault
		complete bool
	}{
		"pipe":                    {list: "A|B", complete: true},
		"comma":                   {list: "A,B"},
		"other bytes":             {list: "A|B", second: differs},
		"other bytes, and a pipe": {list: "A|B|C", second: differs, complete: true},
		"cut again":               {list: "A|B", second: upstreamtest.Fault{CutAfter: 5000, Times: 1}, complete: true},
		"absent":                  {list: "A|B", second: upstreamtest.Fault{Status: http.StatusNotFound}},
		"absent, and a comma":     {list: "A|B,C", second: upstreamtest.Fault{Status: http.StatusNotFound}, complete: true},
		"false 404, and a comma":  {list: "A|B,C", second: upstreamtest.Fault{Status: http.StatusNotFound, Body: "fetch timed out"}, complete: true},
		"refused, and a comma":    {list: "A|B,C", second: upstreamtest.Fault{Status: http.StatusForbidden}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b, c := upstreamtest.New(t, mods...), upstreamtest.New(t, mods...), upstreamtest.New(t, mods...)
			a.Fault(zip, upstreamtest.Fault{CutAfter: 1000, Times: 1})
			a.Fault(zip, upstreamtest.Fault{Status: http.StatusInternalServerError})
			b.Fault(zip, test.second)
			list := strings.NewReplacer("A", a.URL, "B", b.URL, "C", c.URL).Replace(test.list)
			got, err := read(t, client(t, upstream.Config{List: list}), zip)
			if !test.complete {
				checkError(t, err, cacheapi.Broken, "")
			} else if want := a.Zip("example.com/a", "v1.0.0"); err != nil || got != string(want) {
				t.Errorf("%d bytes of %d, %v", len(got), len(want), err)
			}
		})
	}
}

func TestListThatVanishesInMidBodyIsAFailureOfItsProxy(t *testing.T) {
	t.Parallel()
	const list = "example.com/a/@v/list"
	a, b := upstreamtest.New(t, mods...), upstreamtest.New(t, mods...)
	a.Fault(list, upstreamtest.Fault{CutAfter: 3, Times: 1})
	a.Fault(list, upstreamtest.Fault{Status: http.StatusNotFound})
	_, err := read(t, client(t, upstream.Config{List: a.URL + "," + b.URL}), list)
	checkError(t, err, cacheapi.Broken, "")
	if cacheapi.Details(err).Mistyped {
		t.Errorf("%v is marked as a mistyped path", err)
	}
}
