package bundle

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/modfolder"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxInFlight = 32 // limit on unacknowledged files (see admin.proto)
	zipWeight   = 4  // a zip counts as this many files toward maxInFlight
)

// tree is a directory or bucket that is being imported.
type tree struct {
	modfolder.Source

	name      string // path or URL
	hasProofs bool   // it is a directory with checksum database files
}

// importTree uploads the module versions in dir, except those that the node already has, and the node stores those that it can verify.
// It requests checksum database files from all trees, because a cluster stores a module and its proofs on different nodes.
func importTree(ctx context.Context, c *admincmd.Client, dir tree, all []tree) error {
	conn, err := c.Dial()
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	streamCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	i := &dirImporter{
		dir: dir, all: sliceutil.Unique(append([]tree{dir}, all...)), report: newReporter(c, "stored"), unverified: newUnverifiedSet(nil, dir.name), cacheClient: ringmodv1.NewCacheServiceClient(conn),
		slots: semaphore.NewWeighted(maxInFlight), waiting: map[string]chan *ringmodv1.ImportResponse{}, guard: c.PrivateGuard(ctx),
	}
	if i.stream, err = ringmodv1.NewAdminServiceClient(conn).Import(streamCtx); err != nil {
		return conn.Explain(err)
	}
	received := make(chan error, 1)
	go func() {
		received <- i.receive()
		cancel() // unblock goroutines that wait for a response
	}()
	var counting sync.WaitGroup
	counting.Go(func() { i.countFiles(streamCtx) })
	if err = i.importVersions(streamCtx); err == nil {
		err = i.stream.CloseSend()
	} else {
		cancel()
	}
	recvErr := <-received
	counting.Wait()
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case recvErr != nil && (err == nil || errors.Is(err, context.Canceled)):
		return i.report.streamError(conn, recvErr)
	case err != nil:
		return i.report.interrupted(err)
	case i.report.total == 0 && i.report.failed == 0:
		return settings.Usagef("%s contains no module versions; specify a module cache, another proxy's storage, or a bundle", dir.name)
	}
	err = i.report.finish()
	if !c.JSON {
		i.unverified.explain(c.Out)
	}
	return err
}

type dirImporter struct {
	dir         tree
	all         []tree // dir first
	report      *reporter
	unverified  *unverifiedSet
	guard       admincmd.PrivateGuard
	cacheClient ringmodv1.CacheServiceClient
	slots       *semaphore.Weighted // limits unacknowledged files to maxInFlight
	versions    work.KeyLock        // a source can have a version in several places

	fileMu    sync.Mutex // keeps the chunks of different files from interleaving
	sendMu    sync.Mutex // serializes stream.Send
	stream    grpc.BidiStreamingClient[ringmodv1.ImportRequest, ringmodv1.ImportResponse]
	sentFirst bool // whether the first message was sent; that message lets the node request proofs (guarded by fileMu)

	mu      sync.Mutex
	waiting map[string]chan *ringmodv1.ImportResponse // unacknowledged files by target; guarded by mu
}

func (i *dirImporter) countFiles(ctx context.Context) {
	if !i.report.progress.IsShown() {
		return
	}
	i.report.setEstimate(-1)
	total := 0
	_ = i.dir.Each(ctx, func(v modfolder.Version) error {
		total += len(kindsOf(v))
		return nil
	}, func(string, error) {})
	i.report.setEstimate(total)
}

func (i *dirImporter) importVersions(ctx context.Context) error {
	queue := make(chan *dirVersion)
	var workers sync.WaitGroup
	for range maxInFlight {
		workers.Go(func() {
			for v := range queue {
				i.importVersion(ctx, v)
			}
		})
	}
	defer workers.Wait()
	defer close(queue)
	var batch []*dirVersion
	err := i.dir.Each(ctx, func(found modfolder.Version) error {
		v, err := newDirVersion(i.dir.Source, found)
		if err != nil {
			i.report.fail(found.Module.String(), err)
			return nil
		}
		i.report.addVersion(len(v.files))
		if batch = append(batch, v); len(batch) < wire.MaxStatTargets/maxKinds {
			return nil
		}
		err = i.enqueue(ctx, batch, queue)
		batch = nil
		return err
	}, i.report.fail)
	if err != nil || len(batch) == 0 {
		return err
	}
	return i.enqueue(ctx, batch, queue)
}

// enqueue queues the versions in batch with the node's copies of their files.
func (i *dirImporter) enqueue(ctx context.Context, batch []*dirVersion, queue chan<- *dirVersion) error {
	var names []string
	for _, v := range batch {
		for _, t := range v.files {
			names = append(names, t.String())
		}
	}
	holdings := statTargets(ctx, i.cacheClient, names)
	var renamed []*dirVersion
	for _, v := range batch {
		if holdings[v.files[0].String()].GetCopy() == nil && v.restoreCase() {
			renamed = append(renamed, v)
			continue
		}
		v.holdings = holdings
		if !work.Send(ctx, queue, v) {
			return ctx.Err()
		}
	}
	if len(renamed) > 0 {
		return i.enqueue(ctx, renamed, queue)
	}
	return nil
}

func (i *dirImporter) importVersion(ctx context.Context, v *dirVersion) {
	unlock, err := i.versions.Lock(ctx, v.Module.String())
	if err != nil {
		return
	}
	defer unlock()
	defer v.close()
	i.importFiles(ctx, v)
}

// importFiles imports the files of v in order, and uploads no more after a failure.
func (i *dirImporter) importFiles(ctx context.Context, v *dirVersion) {
	for n, t := range v.files {
		held, size, err := i.importFile(ctx, v, t)
		if ctx.Err() != nil {
			return
		}
		// A node that has only the zip's recorded hash, as after a restore, needs the zip to check the .mod.
		if n == 0 && t.Kind == target.Mod && len(v.files) > 1 && cacheapi.ReasonOf(err) == cacheapi.Busy {
			v.files[0], v.files[1] = v.files[1], v.files[0]
			i.importFiles(ctx, v)
			return
		}
		i.report.done(t, held, size, err)
		if err == nil {
			continue
		}
		skipped := fmt.Errorf("skipped because the %s was not stored", t.Kind)
		if _, deferred := errors.AsType[*deferredError](err); deferred {
			skipped = &deferredError{skipped}
		}
		if errors.Is(err, errPurged) {
			skipped = errPurged
		}
		for _, rest := range v.files[n+1:] {
			if v.holdings[rest.String()].GetCopy() != nil {
				i.report.done(rest, true, 0, v.withPath(rest, v.compare(rest.Kind, v.holdings[rest.String()].GetCopy())))
			} else {
				i.report.done(rest, false, 0, skipped)
			}
		}
		return
	}
}

// importFile compares a file with the node's copy, or uploads it.
func (i *dirImporter) importFile(ctx context.Context, v *dirVersion, t target.Target) (held bool, size int64, err error) {
	if h := v.holdings[t.String()]; h.GetCopy() != nil {
		conflict := v.compare(t.Kind, h.GetCopy())
		// Sending the file makes the node compare and archive it.
		if !errors.Is(conflict, modfolder.ErrNoTemp) && (conflict != nil || !h.GetUnarchived()) {
			if conflict == nil && t.Kind == target.Mod && h.GetCopy().GetVerified() && i.dir.hasProofs {
				_, _, _ = i.upload(ctx, t, v.open) // makes an offline node request the proofs that it has lost
			}
			if conflict == nil && t == v.files[0] { // the node keeps whole versions
				return true, 0, i.keepPresent(ctx, t)
			}
			return true, 0, v.withPath(t, conflict)
		}
	}
	if err := i.guard(t.Path); err != nil {
		return false, 0, err
	}
	size, resp, err := i.upload(ctx, t, v.open)
	damaged := err != nil && !isUnavailable(err) || resp.GetError().GetReason() == ringmodv1.Reason_REASON_UPSTREAM_BROKEN
	if err == nil && resp.GetError() != nil {
		err = importError(resp.GetError())
		if resp.GetError().GetReason() == ringmodv1.Reason_REASON_BUSY {
			err = &cacheapi.Error{Reason: cacheapi.Busy, Err: err}
		}
	}
	if i.unverified.add(t, resp.GetError()) {
		return resp.GetHeld(), size, &deferredError{err}
	}
	err = v.withPath(t, err)
	if damaged && i.fetchFromUpstream(ctx, t) {
		i.report.fetchedInstead(t, err)
		err = nil
	}
	return resp.GetHeld(), size, err
}

// keepPresent makes the node protect a file that it already has from eviction.
func (i *dirImporter) keepPresent(ctx context.Context, t target.Target) error {
	_, resp, err := i.upload(ctx, t, func(target.Kind) (*content, error) {
		empty := contentOf(nil)
		empty.generated, empty.present = true, true
		return empty, nil
	})
	if err == nil && resp.GetError() != nil {
		err = importError(resp.GetError())
	}
	return err
}

// fetchFromUpstream makes the node fetch a file that is corrupt in the directory, and reports
// whether it succeeded. To do so, it uploads an empty file marked as generated: the node prefers
// upstream's copy to a generated one.
func (i *dirImporter) fetchFromUpstream(ctx context.Context, t target.Target) bool {
	_, resp, err := i.upload(ctx, t, func(target.Kind) (*content, error) {
		empty := contentOf(nil)
		empty.generated = true
		return empty, nil
	})
	return err == nil && resp.GetError() == nil
}

// upload sends a file and waits for the node's response. It also returns the file's size.
func (i *dirImporter) upload(ctx context.Context, t target.Target, open func(target.Kind) (*content, error)) (int64, *ringmodv1.ImportResponse, error) {
	weight := int64(1)
	if t.Kind == target.Zip {
		weight = zipWeight
	}
	content, err := open(t.Kind) // before taking a slot, because a download may stall
	if err != nil {
		return 0, nil, err
	}
	if err := i.slots.Acquire(ctx, weight); err != nil {
		return 0, nil, err
	}
	defer i.slots.Release(weight)
	result := make(chan *ringmodv1.ImportResponse, 1)
	i.mu.Lock()
	i.waiting[t.String()] = result
	i.mu.Unlock()
	if err := i.sendContent(t, content); err != nil {
		i.mu.Lock()
		delete(i.waiting, t.String())
		i.mu.Unlock()
		return 0, nil, err
	}
	select {
	case resp := <-result:
		return content.size, resp, nil
	case <-ctx.Done():
		return 0, nil, ctx.Err()
	}
}

// sendContent sends a file. After a read error, it makes the node discard the partial file.
func (i *dirImporter) sendContent(t target.Target, c *content) error {
	i.fileMu.Lock()
	defer i.fileMu.Unlock()
	first := &ringmodv1.ImportRequest{Target: t.String(), H1: c.h1, Made: c.generated, Present: c.present, Answers: !i.sentFirst}
	started := false // the node has received a part of the file, and the stream is intact
	err := sendChunks(first, c.size, c, func(req *ringmodv1.ImportRequest) error {
		err := i.send(req)
		i.sentFirst, started = true, err == nil
		return err
	})
	if err != nil && started {
		_ = i.send(&ringmodv1.ImportRequest{Absent: true})
	}
	return err
}

func (i *dirImporter) send(req *ringmodv1.ImportRequest) error {
	i.sendMu.Lock()
	defer i.sendMu.Unlock()
	return i.stream.Send(req)
}

// receive delivers responses to the waiting uploads, and serves the node's requests for proofs.
func (i *dirImporter) receive() error {
	return work.Receive(i.stream.Recv, func(resp *ringmodv1.ImportResponse) error {
		if resp.GetWanted() {
			i.sendProof(resp.GetTarget())
			return nil
		}
		i.mu.Lock()
		if result := i.waiting[resp.GetTarget()]; result != nil {
			delete(i.waiting, resp.GetTarget())
			result <- resp
		}
		i.mu.Unlock()
		return nil
	})
}

func (i *dirImporter) sendProof(name string) {
	req := &ringmodv1.ImportRequest{Target: name, Last: true}
	if t, err := target.Parse(name); err == nil && t.Kind.Sumdb() {
		for n := 0; req.Data == nil && n < len(i.all); n++ {
			req.Data = i.all[n].Proof(t)
		}
	}
	req.Absent = req.Data == nil
	_ = i.send(req) // if the stream is broken, i.receive reports the error
}
