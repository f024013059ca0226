package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

const (
	modPath = "example.com/m"
	modVers = "v1.0.0"
)

func oneModule(pad int64) upstreamtest.Module {
	return upstreamtest.Module{Path: modPath, Version: modVers, Pad: pad}
}

// eventually polls until ok() returns true, and fails the test if that takes over 30 seconds.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(30 * time.Second)
	for !ok() {
		if time.Now().After(deadline) {
			t.Fatalf("not within 30 s: %s", what)
		}
		time.Sleep(time.Millisecond)
	}
}

func TestConcurrentRequestsShareOneUpstreamFetch(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, oneModule(1<<20))
	n, mem := newNode(t, node.Config{Source: loopbackClient(t, fake.URL)})
	zip := fileOf(t, modPath, modVers, target.Zip)
	want := fake.Zip(modPath, modVers)
	var callers sync.WaitGroup
	for range 200 {
		callers.Go(func() {
			got, _, err := read(t.Context(), n, cacheapi.Request{Target: zip})
			if err != nil || !bytes.Equal(got, want) {
				t.Errorf("read %d bytes, %v, want upstream's %d", len(got), err, len(want))
			}
		})
	}
	callers.Wait()
	if got := fake.Count(".zip"); got != 1 {
		t.Errorf("upstream zip requests = %d, want 1", got)
	}
	stopNode(n)
	if !isStored(t, mem, zip.String()) {
		t.Error("the zip is not stored")
	}
}

func TestModAndInfoRequestsNeverFetchZips(t *testing.T) {
	t.Parallel()
	var mods []upstreamtest.Module
	for i := range 300 {
		mods = append(mods, upstreamtest.Module{Path: fmt.Sprintf("example.com/m%d", i), Version: modVers})
	}
	fake := upstreamtest.New(t, mods...)
	n, _ := newNode(t, node.Config{Source: loopbackClient(t, fake.URL)})
	for _, m := range mods {
		for _, kind := range []target.Kind{target.Mod, target.Info} {
			if _, _, err := read(t.Context(), n, cacheapi.Request{Target: fileOf(t, m.Path, m.Version, kind)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	if got := fake.Count(".zip"); got != 0 {
		t.Errorf("upstream zip requests = %d, want 0", got)
	}
	if got := fake.Count(".mod"); got != len(mods) {
		t.Errorf("upstream .mod requests = %d, want %d", got, len(mods))
	}
}

func TestFillContinuesWhenItsFirstCallerCancels(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, oneModule(0))
	release := make(chan struct{})
	fake.Fault(".zip", upstreamtest.Fault{Block: release})
	n, _ := newNode(t, node.Config{Source: loopbackClient(t, fake.URL)})
	req := cacheapi.Request{Target: fileOf(t, modPath, modVers, target.Zip)}

	first, cancel := context.WithCancel(t.Context())
	firstErr := make(chan error, 1)
	go func() {
		_, _, err := read(first, n, req)
		firstErr <- err
	}()
	eventually(t, "upstream receives the request", func() bool { return fake.Count(".zip") == 1 })
	second := make(chan []byte, 1)
	go func() {
		body, _, _ := read(t.Context(), n, req)
		second <- body
	}()
	cancel()
	if err := <-firstErr; err == nil {
		t.Error("the canceled caller got a response")
	}
	close(release)
	if got, want := <-second, fake.Zip(modPath, modVers); !bytes.Equal(got, want) {
		t.Errorf("the second caller got %d bytes, want %d", len(got), len(want))
	}
	if got := fake.Count(".zip"); got != 1 {
		t.Errorf("upstream zip requests = %d, want 1", got)
	}
}

// While upstream is stalled, all but the last 64 KiB received must be readable. When the fill is
// then canceled, the reader must get an error and nothing may be stored.
func TestZipStreamsDuringItsFillAndFailsIfTheFillIsCanceled(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, oneModule(1<<20))
	full := fake.Zip(modPath, modVers)
	stall := int64(len(full) - 1000)
	fake.Fault(".zip", upstreamtest.Fault{StallAfter: stall, CutAfter: -1})
	n, mem := newNode(t, node.Config{Source: loopbackClient(t, fake.URL)})
	zip := fileOf(t, modPath, modVers, target.Zip)
	obj, err := n.Get(t.Context(), cacheapi.Request{Target: zip})
	if err != nil {
		t.Fatal(err)
	}
	defer obj.Body.Close()
	early := make([]byte, stall-64<<10)
	if _, err := io.ReadFull(obj.Body, early); err != nil {
		t.Fatalf("reading what has arrived: %v", err)
	}
	if !bytes.Equal(early, full[:len(early)]) {
		t.Error("the bytes that arrived differ from upstream's")
	}
	go stopNode(n) // cancels the fill
	rest, err := io.ReadAll(obj.Body)
	if err == nil {
		t.Errorf("after the fill was canceled, the reader got %d more bytes and no error", len(rest))
	}
	if isStored(t, mem, zip.String()) {
		t.Error("a zip that never arrived is stored")
	}
}

func TestInvalidContentFailsTheReadAndIsNotStored(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name string
		pad  int64
		kind target.Kind
		bad  func([]byte) []byte
	}{
		{"small zip is garbage", 0, target.Zip, func([]byte) []byte { return []byte("not a zip") }},
		{"large zip has a flipped byte", 1 << 20, target.Zip, func(b []byte) []byte {
			b = bytes.Clone(b)
			b[len(b)/2] ^= 1
			return b
		}},
		{"zip of another module", 0, target.Zip, func(b []byte) []byte {
			return bytes.ReplaceAll(b, []byte(modPath), []byte("example.org/m"))
		}},
		{"mod is HTML", 0, target.Mod, func([]byte) []byte { return []byte("<html>sign in</html>") }},
		{"info is HTML", 0, target.Info, func([]byte) []byte { return []byte("<html>sign in</html>") }},
		{"info of another version", 0, target.Info, func([]byte) []byte { return []byte(`{"Version":"v1.0.1"}`) }},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t, oneModule(test.pad))
			fake.Fault("v1.0.0", upstreamtest.Fault{Corrupt: test.bad, CutAfter: -1, StallAfter: -1})
			n, mem := newNode(t, node.Config{Source: loopbackClient(t, fake.URL)})
			file := fileOf(t, modPath, modVers, test.kind)
			got, _, err := read(t.Context(), n, cacheapi.Request{Target: file})
			if reason := cacheapi.ReasonOf(err); err == nil || reason != cacheapi.Broken {
				t.Errorf("got %d bytes and %v, want an error with reason %v", len(got), err, cacheapi.Broken)
			}
			stopNode(n)
			if isStored(t, mem, file.String()) {
				t.Error("bad content is stored")
			}
		})
	}
}

func TestInvalidContentIsAttributedToItsUpstream(t *testing.T) {
	t.Parallel()
	for _, file := range []string{"@v/v1.0.0.zip", "@v/v1.0.0.mod", "@v/v1.0.0.info", "@v/list", "@latest"} {
		name := modPath + "/" + file
		n, _ := newNode(t, node.Config{Source: newScripted(map[string]string{name: "<html>sign in</html>"})})
		_, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name)})
		if e, ok := errors.AsType[*cacheapi.Error](err); !ok || e.Reason != cacheapi.Broken || e.Source != "scripted" {
			t.Errorf("%s: got %v, want a failure of the upstream", file, err)
		}
	}
}

func TestCacheHitsDoNotWaitForHungFills(t *testing.T) {
	t.Parallel()
	var mods []upstreamtest.Module
	for i := range 200 {
		mods = append(mods, upstreamtest.Module{Path: fmt.Sprintf("example.com/hang%d", i), Version: modVers})
	}
	fake := upstreamtest.New(t, append(mods, oneModule(0))...)
	n, _ := newNode(t, node.Config{Source: loopbackClient(t, fake.URL)})
	mod := cacheapi.Request{Target: fileOf(t, modPath, modVers, target.Mod)}
	if _, _, err := read(t.Context(), n, mod); err != nil {
		t.Fatal(err)
	}
	release := make(chan struct{})
	fake.Fault("example.com/hang", upstreamtest.Fault{Block: release})
	ctx, cancel := context.WithCancel(t.Context())
	var hanging sync.WaitGroup
	for _, m := range mods {
		hanging.Go(func() { _, _, _ = read(ctx, n, cacheapi.Request{Target: fileOf(t, m.Path, m.Version, target.Zip)}) })
	}
	eventually(t, "fetches hang", func() bool { return strings.Count(strings.Join(fake.Requests(), " "), "/hang") >= 20 })
	for range 1000 {
		if _, obj, err := read(t.Context(), n, mod); err != nil || obj.Source != cacheapi.Disk {
			t.Fatalf("a hit while fetches hang: %v", err)
		}
	}
	cancel()
	close(release)
	hanging.Wait()
}

func TestCacheOnlyModesNeverContactUpstream(t *testing.T) {
	t.Parallel()
	script := newScripted(map[string]string{"example.com/m/@v/v1.0.0.info": `{"Version":"v1.0.0"}`, "example.com/m/@v/list": "v1.0.0\n"})
	n, _ := newNode(t, node.Config{Source: script})
	for _, mode := range []cacheapi.Mode{cacheapi.OnlyIfCached, cacheapi.Peek} {
		for _, name := range []string{"example.com/m/@v/v1.0.0.info", "example.com/m/@v/list", "example.com/m/@v/main.info"} {
			_, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name), Mode: mode})
			if got, want := cacheapi.ReasonOf(err), cacheapi.NotCached; err == nil || got != want {
				t.Errorf("mode %d, %s: %v, want reason %v", mode, name, err, want)
			}
			if got := script.count(name); got != 0 {
				t.Errorf("mode %d, %s: %d upstream requests, want 0", mode, name, got)
			}
		}
	}
}

// Eight zip requests hang, which is more than the node's limit of four concurrent fills.
func TestModAndListRequestsDoNotWaitForHungZipFills(t *testing.T) {
	t.Parallel()
	var mods []upstreamtest.Module
	for i := range 8 {
		mods = append(mods, upstreamtest.Module{Path: fmt.Sprintf("example.com/hang%d", i), Version: modVers})
	}
	fake := upstreamtest.New(t, append(mods, oneModule(0))...)
	release := make(chan struct{})
	fake.Fault(".zip", upstreamtest.Fault{Block: release})
	n, _ := newNode(t, node.Config{Source: loopbackClient(t, fake.URL), Fills: 4})
	ctx, cancel := context.WithCancel(t.Context())
	var hanging sync.WaitGroup
	for _, m := range mods {
		hanging.Go(func() { _, _, _ = read(ctx, n, cacheapi.Request{Target: fileOf(t, m.Path, m.Version, target.Zip)}) })
	}
	eventually(t, "zips occupy their slots", func() bool { return fake.Count(".zip") >= 2 })
	for _, name := range []string{fileOf(t, modPath, modVers, target.Mod).String(), modPath + "/@v/list"} {
		if _, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name)}); err != nil {
			t.Errorf("%s while zip fills hang: %v", name, err)
		}
	}
	cancel()
	close(release)
	hanging.Wait()
}
