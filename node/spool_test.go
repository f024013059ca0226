package node_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/route"
)

// brokenDisk is a store that fails at one step of storing an object: "create", "reserve", "write"
// or "commit". PutDocument always fails.
type brokenDisk struct {
	*store.Disk

	step string
	// bytes that the "write" step accepts before it fails
	after int
	err   error
	open  atomic.Int64 // objects being written
}

func (d *brokenDisk) fails(step string) error {
	if step == d.step {
		return fmt.Errorf("%s: %w", step, d.err)
	}
	return nil
}

func (d *brokenDisk) Create(name string) (store.Pending, error) {
	if err := d.fails("create"); err != nil {
		return nil, err
	}
	p, err := d.Disk.Create(name)
	if err == nil {
		d.open.Add(1)
	}
	return &brokenPending{Pending: p, disk: d}, err
}

func (d *brokenDisk) PutDocument(string, store.Document) error { return d.err }

type brokenPending struct {
	store.Pending

	disk    *brokenDisk
	written int
	end     sync.Once
}

func (p *brokenPending) Reserve(size int64) error {
	if err := p.disk.fails("reserve"); err != nil {
		return err
	}
	return p.Pending.Reserve(size)
}

func (p *brokenPending) Write(b []byte) (int, error) {
	if p.disk.step == "write" && p.written+len(b) > p.disk.after {
		n, err := p.Pending.Write(b[:p.disk.after-p.written])
		p.written += n
		if err == nil {
			err = p.disk.err
		}
		return n, err
	}
	p.written += len(b)
	return p.Pending.Write(b)
}

func (p *brokenPending) Commit(proof store.Proof) (store.Entry, error) {
	if err := p.disk.fails("commit"); err != nil {
		p.Abort()
		return store.Entry{}, err
	}
	p.end.Do(func() { p.disk.open.Add(-1) })
	return p.Pending.Commit(proof)
}

func (p *brokenPending) Abort() {
	p.end.Do(func() { p.disk.open.Add(-1) })
	p.Pending.Abort()
}

// pausingUpstream serves one zip and pauses halfway through it.
type pausingUpstream struct {
	zip         []byte
	unknownSize bool
	resume      chan struct{} // closed to continue; if nil, there is no pause
	fetched     atomic.Int64
}

func (g *pausingUpstream) Offline() bool { return false }

func (g *pausingUpstream) Fetch(ctx context.Context, _ target.Target, _ upstream.Validators, _ cacheapi.Options) (*upstream.Response, error) {
	g.fetched.Add(1)
	size := int64(len(g.zip))
	if g.unknownSize {
		size = -1
	}
	half := len(g.zip) / 2
	return &upstream.Response{Source: "gated", Size: size, Body: io.NopCloser(io.MultiReader(
		bytes.NewReader(g.zip[:half]), readerFunc(func([]byte) (int, error) {
			if g.resume != nil {
				select {
				case <-g.resume:
				case <-ctx.Done():
					return 0, ctx.Err()
				}
			}
			return 0, io.EOF
		}), bytes.NewReader(g.zip[half:]),
	))}, nil
}

type readerFunc func(p []byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func newNodeWithBrokenDisk(t *testing.T, disk *brokenDisk, up route.Source, spool int64) *node.Node {
	t.Helper()
	disk.Disk = storetest.NewDisk(t)
	n := node.New(node.Config{Store: disk, Documents: disk, Source: up, Spool: spool})
	t.Cleanup(func() {
		stopNode(n)
		if open := disk.open.Load(); open != 0 {
			t.Errorf("%d objects are still being written", open)
		}
	})
	return n
}

// The disk fails before, during or at the end of the write. Streaming readers, callers that wait
// for the whole zip, and other nodes must all get the zip. Config.Spool has room for only one zip,
// so the next round fails if that memory is not released.
func TestZipIsServedFromMemoryWhenTheDiskFails(t *testing.T) {
	t.Parallel()
	zip, _ := zipOf(t, 700_000)
	for _, test := range []struct {
		step        string
		after       int
		err         error
		unknownSize bool
	}{
		{step: "create", err: store.ErrReadOnly},
		{step: "create", err: syscall.ENOSPC, unknownSize: true},
		{step: "reserve", err: store.ErrFull},
		{step: "write", err: syscall.EIO},
		{step: "write", after: 1000, err: syscall.ENOSPC},
		{step: "write", after: 300_000, err: syscall.ENOSPC, unknownSize: true},
		{step: "write", after: len(zip) - 1, err: syscall.EIO},
	} {
		t.Run(fmt.Sprintf("%s %d %v", test.step, test.after, test.err), func(t *testing.T) {
			t.Parallel()
			up := &pausingUpstream{zip: zip, unknownSize: test.unknownSize}
			n := newNodeWithBrokenDisk(t, &brokenDisk{step: test.step, after: test.after, err: test.err}, up, int64(len(zip)))
			for round := range 4 {
				m := oneModule(700_000)
				m.Version = fmt.Sprintf("v1.%d.0", round)
				var err error
				if up.zip, err = m.File(".zip"); err != nil {
					t.Fatal(err)
				}
				up.resume = make(chan struct{})
				name := fmt.Sprintf("%s/@v/%s.zip", m.Path, m.Version)
				readConcurrently(t, n, name, up.zip, up.resume)
				if got, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name), Mode: cacheapi.Peek, Hops: 1}); err != nil || !bytes.Equal(got, up.zip) {
					t.Errorf("another node is given %d bytes, %v, want %d", len(got), err, len(up.zip))
				}
				if got := up.fetched.Load(); got != int64(round)+1 {
					t.Errorf("%d fetches in %d rounds", got, round+1)
				}
			}
		})
	}
}

// readConcurrently reads a zip with Read, with WriteTo and as a whole object, all concurrently. It
// closes resume once all readers have joined the fill.
func readConcurrently(t *testing.T, n *node.Node, name string, zip []byte, resume chan struct{}) {
	t.Helper()
	req := cacheapi.Request{Target: target.MustParse(name)}
	first, err := n.Get(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	head := make([]byte, 1000)
	if _, err := io.ReadFull(first.Body, head); err != nil {
		t.Fatal(err)
	}
	var callers, opened sync.WaitGroup
	check := func(what string, got []byte, err error) {
		if err != nil || !bytes.Equal(got, zip) {
			t.Errorf("%s: %d bytes, %v, want %d", what, len(got), err, len(zip))
		}
	}
	stream := func(what string, copyAll func(to io.Writer, from io.Reader) error) {
		opened.Add(1)
		callers.Go(func() {
			obj, err := n.Get(t.Context(), req)
			opened.Done()
			if err != nil {
				t.Error(err)
				return
			}
			defer obj.Body.Close()
			var got bytes.Buffer
			err = copyAll(&got, obj.Body)
			check(what, got.Bytes(), err)
		})
	}
	for range 2 {
		stream("streaming with Read", func(to io.Writer, from io.Reader) error {
			_, err := io.Copy(to, struct{ io.Reader }{from})
			return err
		})
		stream("streaming with WriteTo", func(to io.Writer, from io.Reader) error {
			_, err := from.(io.WriterTo).WriteTo(to)
			return err
		})
		callers.Go(func() {
			got, obj, err := read(t.Context(), n, cacheapi.Request{Target: req.Target, Whole: true})
			check("whole object", got, err)
			if err == nil && (obj.Size != int64(len(zip)) || obj.SHA256 != sha256.Sum256(zip) || obj.H1 == "") {
				t.Errorf("whole object: %d bytes with digest %x and %q", obj.Size, obj.SHA256, obj.H1)
			}
		})
	}
	opened.Wait()
	eventually(t, "all readers join the fill", func() bool { return n.Followers(name) >= 7 })
	close(resume)
	rest, err := io.ReadAll(first.Body)
	check("from the beginning", slices.Concat(head, rest), err)
	callers.Wait()
	if err := first.Body.Close(); err != nil {
		t.Error(err)
	}
	eventually(t, "the fill ends", func() bool { return n.Fills() == 0 })
}

func TestZipIsStillServedWhenItsCommitFails(t *testing.T) {
	t.Parallel()
	zip, _ := zipOf(t, 100_000)
	disk := &brokenDisk{step: "commit", err: syscall.ENOSPC}
	up := &pausingUpstream{zip: zip}
	n := newNodeWithBrokenDisk(t, disk, up, 1<<20)
	got, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(zipName)})
	if err != nil || !bytes.Equal(got, zip) || up.fetched.Load() != 1 {
		t.Errorf("streaming: %d bytes in %d fetches, %v", len(got), up.fetched.Load(), err)
	}
	eventually(t, "the fill ends", func() bool { return n.Fills() == 0 })
	disk.step, disk.err = "create", store.ErrReadOnly // store.Disk becomes read-only after ENOSPC
	got, _, err = read(t.Context(), n, cacheapi.Request{Target: target.MustParse(zipName), Whole: true})
	if err != nil || !bytes.Equal(got, zip) {
		t.Errorf("whole object: %d bytes, %v", len(got), err)
	}
}

// recordedNames is a content.Records that knows no hashes, and delivers the names of the recorded files.
type recordedNames chan string

func (recordedNames) Hashes(context.Context, target.Target) ([]string, error) { return nil, nil }
func (r recordedNames) Record(t target.Target, _ string)                      { r <- t.String() }

func TestHashOfAZipThatIsServedFromMemoryIsRecorded(t *testing.T) {
	t.Parallel()
	zip, _ := zipOf(t, 1000)
	disk, records := &brokenDisk{Disk: storetest.NewDisk(t), step: "create", err: store.ErrReadOnly}, make(recordedNames, 1)
	n := node.New(node.Config{Store: disk, Documents: disk, Source: &pausingUpstream{zip: zip}, Records: records})
	t.Cleanup(func() { stopNode(n) })
	if _, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(zipName), Whole: true}); err != nil {
		t.Fatal(err)
	}
	if len(records) == 0 || <-records != zipName {
		t.Error("the hash was not recorded")
	}
}

// evictingStore behaves as if every object were evicted as soon as it is stored.
type evictingStore struct{ *store.Disk }

func (evictingStore) Open(_ context.Context, name string) (*store.Object, error) {
	return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
}

func TestImmediatelyEvictedZipIsStillServedToWaitingRequests(t *testing.T) {
	t.Parallel()
	zip, _ := zipOf(t, 100_000)
	disk := evictingStore{storetest.NewDisk(t)}
	up := newScripted(map[string]string{zipName: string(zip)})
	up.delay = 50 * time.Millisecond
	n := node.New(node.Config{Store: disk, Documents: disk, Source: up})
	t.Cleanup(func() { stopNode(n) })
	var callers sync.WaitGroup
	for range 3 {
		callers.Go(func() {
			got, obj, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(zipName), Whole: true})
			if err != nil || !bytes.Equal(got, zip) || obj.SHA256 != sha256.Sum256(zip) || obj.H1 == "" {
				t.Errorf("%d bytes, %v, want all", len(got), err)
			}
		})
	}
	callers.Wait()
	if got := up.count(zipName); got > 3 {
		t.Errorf("%d fetches", got)
	}
	eventually(t, "the fill ends", func() bool { return n.Fills() == 0 })
}

func TestZipThatFitsNeitherOnDiskNorInMemoryFailsWithBusy(t *testing.T) {
	t.Parallel()
	zip, _ := zipOf(t, 300_000)
	for _, unknown := range []bool{false, true} {
		n := newNodeWithBrokenDisk(t, &brokenDisk{step: "create", err: syscall.ENOSPC}, &pausingUpstream{zip: zip, unknownSize: unknown}, 200_000)
		_, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(zipName)})
		if cacheapi.ReasonOf(err) != cacheapi.Busy || !strings.Contains(err.Error(), "too large") {
			t.Errorf("unknown length %v: %v, want %v that says why", unknown, err, cacheapi.Busy)
		}
	}
}

func TestStoringACopyFromAPeerFailsWhenTheDiskIsFull(t *testing.T) {
	t.Parallel()
	zip, h1 := zipOf(t, 0)
	n := newNodeWithBrokenDisk(t, &brokenDisk{step: "create", err: syscall.ENOSPC}, &pausingUpstream{zip: zip}, 1<<20)
	obj := &cacheapi.Object{Size: int64(len(zip)), SHA256: sha256.Sum256(zip), H1: h1, Body: io.NopCloser(bytes.NewReader(zip))}
	if err := n.Take(t.Context(), target.MustParse(zipName), obj); err == nil {
		t.Error("Take succeeded although the disk is full")
	}
}

func TestSmallObjectsAreServedWhenTheDiskFails(t *testing.T) {
	t.Parallel()
	const list = "v1.0.0\n"
	bodies := map[string]string{infoName: `{"Version":"v1.0.0"}`, modName: modBody, someList: list}
	for _, step := range []string{"create", "reserve", "write", "commit"} {
		script := newScripted(bodies)
		n := newNodeWithBrokenDisk(t, &brokenDisk{step: step, err: syscall.EIO}, script, 0)
		for name, want := range bodies {
			for range 3 {
				got, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(name)})
				if err != nil || string(got) != want {
					t.Errorf("%s fails: %s is %q, %v, want %q", step, name, got, err, want)
				}
			}
		}
	}
}

// A node that cannot write a fetched object to disk keeps it in memory, so that a node with a
// working disk can copy it. An OnlyIfCached request gets a miss, so that the gateway fails over to
// a node that can store the object.
func TestObjectThatCannotBeStoredIsServedFromMemoryForAMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		zip, _ := zipOf(t, 100) // an empty zip would be compared with its .mod file
		bodies := map[string]string{infoName: `{"Version":"v1.0.0"}`, modName: modBody, zipName: string(zip)}
		script := newScripted(bodies)
		n := newNodeWithBrokenDisk(t, &brokenDisk{step: "create", err: store.ErrReadOnly}, script, 1<<20)
		for name, want := range bodies {
			req := cacheapi.Request{Target: target.MustParse(name)}
			check := func(what string, req cacheapi.Request, found bool) {
				t.Helper()
				if got, _, err := read(t.Context(), n, req); err == nil != found || found && string(got) != want || !found && cacheapi.ReasonOf(err) != cacheapi.NotCached {
					t.Errorf("%s, %s: %d bytes, %v, want a hit: %v", name, what, len(got), err, found)
				}
			}
			fromPeer, onlyIfCached := req, req
			fromPeer.Mode, fromPeer.Hops, onlyIfCached.Mode = cacheapi.Peek, 1, cacheapi.OnlyIfCached
			check("a first client", req, true)
			time.Sleep(10 * time.Second)
			check("another node", fromPeer, true)
			check("a second client", req, true)
			check("only if cached", onlyIfCached, false)
			if got := script.count(name); got != 1 {
				t.Errorf("%s: %d fetches, want 1", name, got)
			}
			time.Sleep(time.Minute)
			check("another node, later", fromPeer, false)
		}
	})
}
