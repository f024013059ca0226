package verify

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

var downloadModule = module.Version{Path: "example.com/m", Version: "v1.2.3"}

// tempFile writes data to a named file, as CheckZip and HashZip require.
func tempFile(t testing.TB, data []byte) *os.File {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "m.zip"))
	if err == nil {
		_, err = f.Write(data)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

// verifyWithoutStreaming calls Zip on a Download that has not streamed any entries.
func verifyWithoutStreaming(ctx context.Context, v *Verifier, f io.ReaderAt, size int64) (string, error) {
	d := v.Follow(ctx, f, cacheapi.Options{})
	defer d.Close()
	return d.Zip(downloadModule, size)
}

// streamAll synchronously streams as many entries of a complete file as possible, and returns the
// Download.
func streamAll(ctx context.Context, v *Verifier, f io.ReaderAt, size int64) *Download {
	d := v.Follow(ctx, f, cacheapi.Options{})
	d.started = true
	d.available.Store(size)
	d.complete.Store(true)
	d.run()
	return d
}

// verifyInSteps simulates a download that arrives in steps. It returns the result of Zip and the
// number of streamed entries.
func verifyInSteps(ctx context.Context, v *Verifier, f io.ReaderAt, size int64, step func() int64) (h1 string, streamed int, err error) {
	d := v.Follow(ctx, f, cacheapi.Options{})
	defer d.Close()
	for at := int64(0); at < size; at = min(size, at+step()) {
		d.Advance(at)
		d.startOrWake()
	}
	h1, err = d.Zip(downloadModule, size)
	d.Close()
	return h1, len(d.entries), err
}

// checkSameResult checks that Zip returns the same hash and error with and without streaming, and
// that the hash of a valid zip matches the go command's.
func checkSameResult(t *testing.T, what string, data []byte, seed uint64) (streamed int, err error) {
	t.Helper()
	f := tempFile(t, data)
	rnd := rand.New(rand.NewPCG(seed, 1))
	v := New(1)
	want, wantErr := verifyWithoutStreaming(t.Context(), v, f, int64(len(data)))
	got, streamed, err := verifyInSteps(t.Context(), v, f, int64(len(data)), func() int64 { return 1 + rnd.Int64N(int64(len(data))) })
	if got != want || fmt.Sprint(err) != fmt.Sprint(wantErr) {
		t.Errorf("%s: with streaming: %q, %v, without: %q, %v", what, got, err, want, wantErr)
	}
	if err != nil {
		return streamed, err
	}
	if want, err := dirhash.HashZip(f.Name(), dirhash.Hash1); got != want || err != nil {
		t.Errorf("%s: %q, HashZip = %q, %v", what, got, want, err)
	}
	return streamed, nil
}

func text(n int) string { return strings.Repeat("package verify // ", n) }

func TestStreamingDoesNotChangeTheVerificationResultForVariousZipLayouts(t *testing.T) {
	t.Parallel()
	keep := func([][]byte) {}
	deflated := func(descriptor string) []part {
		p := part{content: text(500), method: zip.Deflate, descriptor: descriptor}
		empty := part{method: zip.Deflate, descriptor: descriptor}
		return []part{p, empty, p, p}
	}
	first := deflated("")
	tests := []struct {
		name     string
		data     []byte
		streamed int // number of entries that can be streamed
		refused  bool
	}{
		{"no entries", assemble(nil, keep, "", ""), 0, false},
		{"lengths known", assemble(first, keep, "", ""), 4, false},
		{"signed descriptors", assemble(deflated("signed"), keep, "", ""), 4, false},
		{"bare descriptors", assemble(deflated("bare"), keep, "", ""), 4, false},
		{"signed descriptors of zip64", assemble(deflated("signed64"), keep, "", ""), 4, false},
		{"bare descriptors of zip64", assemble(deflated("bare64"), keep, "", ""), 4, false},
		{"lengths of zip64", assemble([]part{{content: text(9), method: zip.Deflate, zip64: true}, {content: "b", zip64: true}}, keep, "", ""), 2, false},
		{"stored", assemble([]part{{content: text(9)}, {}, {content: "c"}}, keep, "", ""), 3, false},
		{"stored, lengths unknown", assemble([]part{{content: text(9), descriptor: "signed"}, {content: "b"}}, keep, "", ""), 0, false},
		{"stored and empty, lengths unknown", assemble([]part{{descriptor: "signed"}, {content: "b"}}, keep, "", ""), 2, false},
		{"directory in another order", assemble(first, func(d [][]byte) { slices.Reverse(d) }, "", ""), 4, false},
		{"two entries with the same offset", assemble(first, func(d [][]byte) { copy(d[2][42:46], d[0][42:46]) }, "", ""), 4, false},
		{"entry missing from the directory", assemble([]part{first[0], {content: "x", hidden: true}, first[0]}, keep, "", ""), 3, false},
		{"a gap", assemble([]part{first[0], {content: "b", before: "PK\x03"}}, keep, "", ""), 1, false},
		{"a gap at the start", assemble([]part{{content: "b", before: "#!/bin/sh"}}, keep, "", ""), 0, false},
		{"data before the zip", assemble(first, keep, "#!/bin/sh\n", ""), 0, false},
		{"trailing comment", assemble(first, keep, "", "comment"), 4, false},
		{"padding after the compressed data", assemble([]part{first[0], {content: text(9), method: zip.Deflate, padding: "??"}, first[0]}, keep, "", ""), 2, false},
		{"larger than a window", assemble([]part{first[0], {content: noise(2 * windowSize), method: zip.Deflate}, first[0]}, keep, "", ""), 3, false},
		{"lengths beyond the end", assemble(first, func(d [][]byte) { copy(d[1][20:24], "\xfe\xff\xff\xff") }, "", ""), 4, false},
		{"unknown method", assemble([]part{first[0], {content: "b", method: 99}}, keep, "", ""), 1, true},
		{"wrong CRC in the directory", assemble(first, func(d [][]byte) { d[2][16] ^= 1 }, "", ""), 4, true},
		{"wrong length in the directory", assemble(first, func(d [][]byte) { d[2][24] ^= 1 }, "", ""), 4, true},
		{"descriptor only in the directory", assemble(first, func(d [][]byte) { d[2][8] |= descriptorFlag }, "", ""), 4, true},
		{"descriptor only in the entry", assemble(deflated("signed"), func(d [][]byte) { d[2][8] = 0 }, "", ""), 4, false},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			streamed := 0
			for seed := range uint64(8) {
				got, err := checkSameResult(t, test.name, test.data, seed)
				if streamed = max(streamed, got); (err != nil) != test.refused {
					t.Fatalf("Zip: %v", err)
				}
			}
			if streamed > test.streamed {
				t.Errorf("%d entries streamed, want at most %d", streamed, test.streamed)
			}
			d := streamAll(t.Context(), New(1), bytes.NewReader(test.data), int64(len(test.data)))
			if got := len(d.entries); got != test.streamed {
				t.Errorf("%d entries read in sequence, want %d", got, test.streamed)
			}
		})
	}
}

func TestStreamingDoesNotChangeTheVerificationResultForRandomZips(t *testing.T) {
	t.Parallel()
	descriptors := []string{"", "", "signed", "bare", "signed64", "bare64"}
	for seed := range uint64(80) {
		rnd := rand.New(rand.NewPCG(seed, 2))
		parts := make([]part, rnd.IntN(40))
		for i := range parts {
			p := part{content: text(rnd.IntN(1 << rnd.IntN(13))), descriptor: descriptors[rnd.IntN(len(descriptors))]}
			if rnd.IntN(4) > 0 {
				p.method = zip.Deflate
			}
			p.zip64 = p.descriptor == "" && rnd.IntN(4) == 0
			p.hidden = rnd.IntN(20) == 0
			if rnd.IntN(60) == 0 {
				p.before = "gap"
			}
			parts[i] = p
		}
		data := assemble(parts, func(d [][]byte) {
			rnd.Shuffle(len(d), func(i, k int) { d[i], d[k] = d[k], d[i] })
		}, "", "")
		if _, err := checkSameResult(t, fmt.Sprintf("seed %d", seed), data, seed); err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
		if len(data) > 0 { // repeat with one flipped bit
			data[rnd.IntN(len(data))] ^= 1 << rnd.IntN(8)
			_, _ = checkSameResult(t, fmt.Sprintf("seed %d, flipped", seed), data, seed)
		}
	}
}

// The test uses up to eight golang.org/x zips from the module cache, which has this module's dependencies.
func TestStreamedHashOfRealZipsMatchesTheGoCommand(t *testing.T) {
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), "go", "env", "GOMODCACHE").Output()
	if errors.Is(err, exec.ErrNotFound) {
		t.Skip("the go command is not installed")
	} else if err != nil {
		t.Fatal(err)
	}
	cache := strings.TrimSpace(string(out))
	names, _ := filepath.Glob(filepath.Join(cache, "cache/download/golang.org/x/*/@v/*.zip"))
	if len(names) == 0 {
		t.Fatalf("%s has no golang.org/x zips", cache)
	}
	v := New(2)
	for _, name := range names[:min(len(names), 8)] {
		f, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		size, _ := f.Seek(0, io.SeekEnd)
		d := v.Follow(t.Context(), f, cacheapi.Options{})
		for at := int64(0); at < size; at += 16 << 10 {
			d.Advance(at)
		}
		version, _ := module.UnescapeVersion(strings.TrimSuffix(filepath.Base(name), ".zip"))
		m := module.Version{Path: "golang.org/x/" + filepath.Base(filepath.Dir(filepath.Dir(name))), Version: version}
		got, err := d.Zip(m, size)
		d.Close()
		want, wantErr := dirhash.HashZip(name, dirhash.Hash1)
		if got != want || err != nil || wantErr != nil {
			t.Errorf("%v: %q, %v, HashZip = %q, %v", m, got, err, want, wantErr)
		}
	}
}

// noise returns n bytes that do not compress.
func noise(n int) string {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rand.Uint32())
	}
	return string(b)
}

// largeZip returns a zip that is large enough for streaming to start.
func largeZip() []byte {
	var parts []part
	for range 40 {
		parts = append(parts, part{content: noise(8 << 10), method: zip.Deflate, descriptor: "signed"})
	}
	return assemble(parts, func([][]byte) {}, "", "")
}

// trackedFile records the highest offset that has been read.
type trackedFile struct {
	*os.File

	read atomic.Int64
}

func (w *trackedFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := w.File.ReadAt(p, off)
	w.read.Store(max(w.read.Load(), off+int64(n)))
	return n, err
}

// Stalled downloads must not block the verification of other zips, and must stop when they are
// closed or canceled.
func TestStalledDownloadsDoNotHoldWorkerSlots(t *testing.T) {
	t.Parallel()
	data := largeZip()
	f := tempFile(t, data)
	v := New(1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var waiting []*Download
	for i := range 64 {
		w := &trackedFile{File: f}
		d := v.Follow(ctx, w, cacheapi.Options{})
		defer d.Close()
		available := wakeThreshold + int64(i)*1000
		d.Advance(available)
		waiting = append(waiting, d)
		for deadline := time.Now().Add(30 * time.Second); w.read.Load() < available; time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("%d of %d bytes are read after 30 s", w.read.Load(), available)
			}
		}
	}
	waitForFreeSlots(t, v, "a slot is held while waiting for bytes")
	want, err := dirhash.HashZip(f.Name(), dirhash.Hash1)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := v.Zip(t.Context(), downloadModule, f, int64(len(data)), cacheapi.Options{}); got != want || err != nil {
		t.Errorf("Zip during 64 stalled downloads = %q, %v, want %q", got, err, want)
	}
	waiting[0].Close()
	if got, err := waiting[1].Zip(downloadModule, int64(len(data))); got != want || err != nil {
		t.Errorf("Zip of a slow download = %q, %v, want %q", got, err, want)
	}
	cancel()
	for _, d := range waiting[2:] {
		<-d.done
	}
	if _, err := waiting[2].Zip(downloadModule, int64(len(data))); !errors.Is(err, context.Canceled) {
		t.Errorf("Zip of a cancelled download: %v, want %v", err, context.Canceled)
	}
	waitForFreeSlots(t, v, "a worker slot was leaked")
}

// waitForFreeSlots waits until all worker slots are released, and fails with message after 30 s.
func waitForFreeSlots(t *testing.T, v *Verifier, message string) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); !v.slots.Idle(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal(message)
		}
	}
}

func TestConcurrentDownloadsComputeTheCorrectHash(t *testing.T) {
	t.Parallel()
	data := largeZip()
	f := tempFile(t, data)
	want, err := dirhash.HashZip(f.Name(), dirhash.Hash1)
	if err != nil {
		t.Fatal(err)
	}
	v := New(3)
	var group sync.WaitGroup
	for i := range 16 {
		group.Go(func() {
			got, _, err := verifyInSteps(t.Context(), v, f, int64(len(data)), func() int64 { return int64(1000 * (i + 1)) })
			if got != want || err != nil {
				t.Errorf("in steps of %d: %q, %v, want %q", 1000*(i+1), got, err, want)
			}
		})
	}
	group.Wait()
}

func TestStreamingStopsAtTheEntryCountAndUncompressedSizeLimits(t *testing.T) {
	t.Parallel()
	many := assemble(make([]part, maxStreamedEntries+10), func([][]byte) {}, "", "")
	d := streamAll(t.Context(), New(1), bytes.NewReader(many), int64(len(many)))
	if got := len(d.entries); got > maxStreamedEntries {
		t.Errorf("%d entries kept, limit %d", got, maxStreamedEntries)
	}
	d = New(1).Follow(t.Context(), bytes.NewReader(nil), cacheapi.Options{})
	defer d.Close()
	s := &streamReader{d: d, scratch: New(1).getScratch(), remaining: 1000}
	if err := s.sum(strings.NewReader(text(100)), &streamedEntry{hasDescriptor: true}); !errors.Is(err, errTooLong) {
		t.Errorf("beyond the limit: %v, want %v", err, errTooLong)
	}
}

func TestPanicInTheStreamingGoroutineIsRethrownToTheCaller(t *testing.T) {
	t.Parallel()
	data := largeZip()
	f := &panickingReader{ReaderAt: bytes.NewReader(data)}
	d := New(1).Follow(t.Context(), f, cacheapi.Options{})
	defer d.Close()
	f.armed = true
	d.Advance(int64(len(data)) - 1)
	<-d.done
	f.armed = false
	defer func() {
		if got := recover(); got != "bomb" {
			t.Errorf("recovered %v, want the reader's panic", got)
		}
	}()
	_, err := d.Zip(downloadModule, int64(len(data)))
	t.Errorf("Zip ended with %v, want a panic", err)
}

type panickingReader struct {
	io.ReaderAt
	armed bool
}

func (b *panickingReader) ReadAt(p []byte, off int64) (int, error) {
	if b.armed {
		panic("bomb")
	}
	return b.ReaderAt.ReadAt(p, off)
}

// FuzzDownload checks that Zip does not panic and returns the same result with and without
// streaming. It streams synchronously, because nondeterministic coverage makes the fuzzer minimize
// inputs forever.
func FuzzDownload(f *testing.F) {
	keep := func([][]byte) {}
	f.Add(assemble([]part{{content: text(50), method: zip.Deflate, descriptor: "signed"}, {content: "b"}}, keep, "", ""))
	f.Add(assemble([]part{{content: "a", zip64: true}, {descriptor: "bare64"}, {content: text(5), method: zip.Deflate}}, keep, "", "!"))
	f.Add(assemble([]part{{content: "a", before: "#"}, {content: "b", hidden: true}}, keep, "#!", ""))
	v := New(1)
	f.Fuzz(func(t *testing.T, data []byte) {
		d := streamAll(t.Context(), v, bytes.NewReader(data), int64(len(data)))
		defer d.Close()
		got, err := d.Zip(downloadModule, int64(len(data)))
		want, wantErr := verifyWithoutStreaming(t.Context(), v, bytes.NewReader(data), int64(len(data)))
		if got != want || fmt.Sprint(err) != fmt.Sprint(wantErr) {
			t.Errorf("with streaming: %q, %v, without: %q, %v", got, err, want, wantErr)
		}
	})
}
