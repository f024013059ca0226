package bundle

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modfolder"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/operate"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	underWay  = 32 // files that are not answered yet (admin.proto)
	zipWeight = 4  // of a zip among them
)

// ImportFolder stores in a cluster what verifies of the module versions in a folder, which package
// modfolder finds. The node asks for the proofs that it needs, and what it holds is not sent again.
func ImportFolder(ctx context.Context, c *operate.Client, name string) error {
	folder, err := modfolder.Open(ctx, name)
	if err != nil {
		return settings.Usagef("%w", err)
	}
	defer func() { _ = folder.Close() }()
	conn, err := c.Dial()
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	i := &folderImport{
		folder: folder, view: newView(c, "stored"), lack: newLack(nil, folder.Name), holder: ringmodv1.NewCacheServiceClient(conn),
		places: semaphore.NewWeighted(underWay), waiting: map[string]chan *ringmodv1.ImportResponse{},
	}
	if i.stream, err = ringmodv1.NewAdminServiceClient(conn).Import(running); err != nil {
		return conn.Explain(err)
	}
	received := make(chan error, 1)
	go func() {
		received <- i.receive()
		cancel() // what waits for an answer waits no more
	}()
	var counting sync.WaitGroup
	counting.Go(func() { i.count(running) })
	if err = i.all(running); err == nil {
		err = i.stream.CloseSend()
	} else {
		cancel()
	}
	failed := <-received
	counting.Wait()
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case failed != nil && (err == nil || errors.Is(err, context.Canceled) || errors.Is(err, io.EOF)):
		return i.view.broken(conn, failed)
	case err != nil:
		return err
	case i.view.total == 0 && i.view.failed == 0:
		return settings.Usagef("%s contains no module versions; specify a module cache, another proxy's storage directory, or a bundle", folder.Name)
	}
	err = i.view.end()
	if !c.JSON {
		i.lack.explain(c.Out)
	}
	return err
}

// folderImport is one ImportFolder.
type folderImport struct {
	folder *modfolder.Folder
	view   *view
	lack   *lack
	holder ringmodv1.CacheServiceClient
	places *semaphore.Weighted // for files under way

	files   sync.Mutex // held to send a file
	sending sync.Mutex // held to send a message
	stream  grpc.BidiStreamingClient[ringmodv1.ImportRequest, ringmodv1.ImportResponse]
	greeted bool // the first message has said that we answer

	mu      sync.Mutex
	waiting map[string]chan *ringmodv1.ImportResponse // by target, for files under way
}

// count finds out how much there is, for the progress.
func (i *folderImport) count(ctx context.Context) {
	if !i.view.progress.IsShown() {
		return
	}
	i.view.foresee(-1)
	total := 0
	_ = i.folder.Each(ctx, func(v modfolder.Version) error {
		total += len(kindsOf(v))
		return nil
	}, func(string, error) {})
	i.view.foresee(total)
}

// all has the versions of the folder stored, several at once.
func (i *folderImport) all(ctx context.Context) error {
	lacking := make(chan *folderVersion)
	var workers sync.WaitGroup
	for range underWay {
		workers.Go(func() {
			for v := range lacking {
				i.version(ctx, v)
			}
		})
	}
	defer workers.Wait()
	defer close(lacking)
	var some []*folderVersion
	err := i.folder.Each(ctx, func(found modfolder.Version) error {
		v, err := newFolderVersion(i.folder, found)
		if err != nil {
			i.view.odd(found.Module.String(), err)
			return nil
		}
		i.view.found(len(v.files))
		if some = append(some, v); len(some) < maxStat/maxKinds {
			return nil
		}
		err = i.flush(ctx, some, lacking)
		some = nil
		return err
	}, i.view.odd)
	if err != nil || len(some) == 0 {
		return err
	}
	return i.flush(ctx, some, lacking)
}

// flush passes on those versions that the node does not hold whole.
func (i *folderImport) flush(ctx context.Context, some []*folderVersion, lacking chan<- *folderVersion) error {
	var names []string
	for _, v := range some {
		for _, t := range v.files {
			names = append(names, t.String())
		}
	}
	held := heldOf(ctx, i.holder, names)
	var renamed []*folderVersion
	for _, v := range some {
		if held[v.files[0].String()].GetCopy() == nil && v.rename() {
			renamed = append(renamed, v)
			continue
		}
		left := v.files[:0]
		for _, t := range v.files {
			h := held[t.String()]
			if h.GetCopy() == nil {
				left = append(left, t)
			} else if differs := v.compare(t.Kind, h.GetCopy()); differs == nil && h.GetUnarchived() {
				left = append(left, t) // sending it makes the node archive it
			} else {
				i.view.done(t, true, 0, v.placed(t, differs))
			}
		}
		if v.files = left; len(left) == 0 {
			continue
		}
		select {
		case lacking <- v:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if len(renamed) > 0 {
		return i.flush(ctx, renamed, lacking)
	}
	return nil
}

// version has the files of a version stored, up to the first that is refused: those behind it are of
// no use without.
func (i *folderImport) version(ctx context.Context, v *folderVersion) {
	for n, t := range v.files {
		size, resp, err := i.file(ctx, t, v.open)
		damaged := err != nil || resp.GetError().GetReason() == ringmodv1.Reason_REASON_UPSTREAM_BROKEN
		if err == nil && resp.GetError() != nil {
			err = errors.New(operate.Failure(resp.GetError()))
		}
		if i.lack.proof(t, resp.GetError()) {
			err = &unproven{err}
		} else if err != nil {
			err = v.placed(t, err)
			if damaged && i.elsewhere(ctx, t) {
				i.view.instead(t, err)
				err = nil
			}
		}
		if ctx.Err() != nil {
			return
		}
		i.view.done(t, resp.GetHeld(), size, err)
		if err != nil {
			for _, rest := range v.files[n+1:] {
				i.view.done(rest, false, 0, &unproven{fmt.Errorf("skipped because the %s was not stored", t.Kind)})
			}
			return
		}
	}
}

// elsewhere has the cluster get a file from upstream that is damaged in the folder, and reports whether it has it.
func (i *folderImport) elsewhere(ctx context.Context, t target.Target) bool {
	_, resp, err := i.file(ctx, t, func(target.Kind) (*content, error) {
		nothing := contentOf(nil)
		nothing.made = true
		return nothing, nil
	})
	return err == nil && resp.GetError() == nil
}

// file sends a file and waits for what the node says.
func (i *folderImport) file(ctx context.Context, t target.Target, open func(target.Kind) (*content, error)) (int64, *ringmodv1.ImportResponse, error) {
	weight := int64(1)
	if t.Kind == target.Zip {
		weight = zipWeight
	}
	if err := i.places.Acquire(ctx, weight); err != nil {
		return 0, nil, err
	}
	defer i.places.Release(weight)
	content, err := open(t.Kind)
	if err != nil {
		return 0, nil, err
	}
	defer content.Close()
	answer := make(chan *ringmodv1.ImportResponse, 1)
	i.mu.Lock()
	_, twice := i.waiting[t.String()]
	if !twice {
		i.waiting[t.String()] = answer
	}
	i.mu.Unlock()
	if twice { // under another spelling
		return 0, &ringmodv1.ImportResponse{Held: true}, nil
	}
	if err := i.sendWhole(t, content); err != nil {
		i.mu.Lock()
		delete(i.waiting, t.String())
		i.mu.Unlock()
		return 0, nil, err
	}
	select {
	case resp := <-answer:
		return content.size, resp, nil
	case <-ctx.Done():
		return 0, nil, ctx.Err()
	}
}

// sendWhole sends a file. One that cannot be read to its end is taken back.
func (i *folderImport) sendWhole(t target.Target, c *content) error {
	i.files.Lock()
	defer i.files.Unlock()
	first := &ringmodv1.ImportRequest{Target: t.String(), H1: c.h1, Made: c.made, Answers: !i.greeted}
	i.greeted = true
	var broken error // of the stream
	err := sendChunks(first, c.size, c, func(req *ringmodv1.ImportRequest) error {
		broken = i.send(req)
		return broken
	})
	if err != nil && broken == nil {
		_ = i.send(&ringmodv1.ImportRequest{Absent: true})
	}
	return err
}

func (i *folderImport) send(req *ringmodv1.ImportRequest) error {
	i.sending.Lock()
	defer i.sending.Unlock()
	return i.stream.Send(req)
}

// receive takes what the node says of files, and answers what it asks for.
func (i *folderImport) receive() error {
	for {
		resp, err := i.stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if resp.GetWanted() {
			i.answer(resp.GetTarget())
			continue
		}
		i.mu.Lock()
		if answer := i.waiting[resp.GetTarget()]; answer != nil {
			delete(i.waiting, resp.GetTarget())
			answer <- resp
		}
		i.mu.Unlock()
	}
}

func (i *folderImport) answer(name string) {
	req := &ringmodv1.ImportRequest{Target: name, Last: true}
	if t, err := target.Parse(name); err == nil && t.Kind.Sumdb() {
		req.Data = i.folder.Proof(t)
	}
	req.Absent = req.Data == nil
	_ = i.send(req) // a stream that has ended ends the import elsewhere
}
