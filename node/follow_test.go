package node_test

import (
	"strings"
	"sync"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

// pausingStore pauses a failed fill after its file is removed and before its flight ends.
type pausingStore struct {
	*store.Disk

	aborted chan struct{} // closed when the file is gone
	tried   chan struct{} // closed when a reader tries to open the removed file
	resume  chan struct{}
}

type pausingPending struct {
	store.Pending

	s         *pausingStore
	abortOnce sync.Once
	openOnce  sync.Once
}

func (s *pausingStore) Create(name string) (store.Pending, error) {
	p, err := s.Disk.Create(name)
	return &pausingPending{Pending: p, s: s}, err
}

func (p *pausingPending) Abort() {
	p.Pending.Abort()
	p.abortOnce.Do(func() {
		close(p.s.aborted)
		<-p.s.resume
	})
}

func (p *pausingPending) Open() (store.File, error) {
	select {
	case <-p.s.aborted:
		p.openOnce.Do(func() { close(p.s.tried) })
	default:
	}
	return p.Pending.Open()
}

// The second caller joins after the failed fill's file has been removed, but before the flight
// ends.
func TestCallerJoiningAFailingFillGetsItsError(t *testing.T) {
	t.Parallel()
	mem := &pausingStore{storetest.NewDisk(t), make(chan struct{}), make(chan struct{}), make(chan struct{})}
	zip := fileOf(t, modPath, modVers, target.Zip)
	n := node.New(node.Config{Store: mem, Documents: mem, Source: newScripted(map[string]string{zip.String(): strings.Repeat("no zip", 20_000)})})
	t.Cleanup(func() { stopNode(n) })
	var callers sync.WaitGroup
	request := func(whole bool) {
		if _, _, err := read(t.Context(), n, cacheapi.Request{Target: zip, Whole: whole}); cacheapi.ReasonOf(err) != cacheapi.Broken {
			t.Errorf("got %v, want Broken for the invalid zip", err)
		}
	}
	callers.Go(func() { request(true) }) // a request for the whole zip never opens the file that is being written
	<-mem.aborted
	callers.Go(func() { request(false) })
	<-mem.tried
	close(mem.resume)
	callers.Wait()
}
