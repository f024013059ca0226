package admin

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"sync"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// proofRequester gets checksum database files from the importing client.
type proofRequester struct {
	done <-chan struct{} // closed when the import ends
	send func(*ringmodv1.ImportResponse)

	supplied sync.Map // names of the databases for which the client has sent files

	mu      sync.Mutex
	pending map[string]*proofRequest
}

// mayHaveCaused reports whether err came from a checksum database for which the client supplied
// files. Those may be corrupt, or from another database with the same name. w may be nil.
func (w *proofRequester) mayHaveCaused(err error) bool {
	e, ok := errors.AsType[*cacheapi.Error](err)
	if w == nil || !ok {
		return false
	}
	_, supplied := w.supplied.Load(e.Source)
	return supplied
}

type proofRequest struct {
	done chan struct{}
	data []byte // nil if the client does not have the file
}

func (w *proofRequester) supply(ctx context.Context, t target.Target) (io.ReadCloser, int64, error) {
	if t.Kind == target.SumdbLookup || t.Kind == target.SumdbTile { // never request the tree head: the client's copy is outdated
		data, err := w.request(ctx, t.String())
		if err != nil {
			return nil, 0, err
		}
		if data != nil {
			w.supplied.Store(t.DB, true)
			return io.NopCloser(bytes.NewReader(data)), int64(len(data)), nil
		}
	}
	return noProofs(ctx, t)
}

// noProofs supplies no file. Its error makes the node query the checksum database.
func noProofs(_ context.Context, t target.Target) (io.ReadCloser, int64, error) {
	return nil, 0, &cacheapi.Error{Reason: cacheapi.NotCached, Source: "import", Text: notInBundle + t.String(), MissingProof: cacheapi.MissingFile(t), Err: upstream.ErrNotBrought}
}

// request asks the client for the named file and waits for it. It returns nil if the client does
// not have the file. Concurrent calls for a name share one request.
func (w *proofRequester) request(ctx context.Context, name string) ([]byte, error) {
	w.mu.Lock()
	req, inFlight := w.pending[name]
	if !inFlight {
		req = &proofRequest{done: make(chan struct{})}
		w.pending[name] = req
	}
	w.mu.Unlock()
	if !inFlight {
		w.send(&ringmodv1.ImportResponse{Target: name, Wanted: true})
	}
	select {
	case <-req.done:
		return req.data, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-w.done:
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached, Source: "import", Text: "the import has ended"}
	}
}

// handleReply reports whether req is a reply to a proof request and, if so, wakes its waiters.
func (w *proofRequester) handleReply(req *ringmodv1.ImportRequest) bool {
	name := req.GetTarget()
	if !strings.HasPrefix(name, "sumdb/") {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if pending := w.pending[name]; pending != nil {
		delete(w.pending, name)
		if !req.GetAbsent() {
			pending.data = append([]byte{}, req.GetData()...)
		}
		close(pending.done)
	}
	return true
}
