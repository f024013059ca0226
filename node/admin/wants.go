package admin

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"sync"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/upstream"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// wants are the files of checksum databases that an import needs and its caller is asked for.
type proofRequester struct {
	done <-chan struct{} // closed with the import
	send func(*ringmodv1.ImportResponse)

	supplied sync.Map // the names of databases whose files have come

	mu      sync.Mutex
	pending map[string]*proofRequest
}

// mayMislead reports whether an error may come from what the caller has given, which may be damaged, or of
// another database of that name.
func (w *proofRequester) mayHaveCaused(err error) bool {
	e, ok := errors.AsType[*cache.Error](err)
	if w == nil || !ok {
		return false
	}
	_, supplied := w.supplied.Load(e.Source)
	return supplied
}

type proofRequest struct {
	done chan struct{}
	data []byte // nil: the caller has none
}

// Fetch implements upstream.Source.
func (w *proofRequester) Fetch(ctx context.Context, t target.Target) (*upstream.Response, error) {
	if t.Kind == target.SumdbLookup || t.Kind == target.SumdbTile { // the head in a folder is an old one
		data, err := w.request(ctx, t.String())
		if err != nil {
			return nil, err
		}
		if data != nil {
			w.supplied.Store(t.DB, true)
			return bundleResponse(io.NopCloser(bytes.NewReader(data)), int64(len(data))), nil
		}
	}
	return noProofs{}.Fetch(ctx, t)
}

// noProofs is a caller that has no files of checksum databases.
type noProofs struct{}

func (noProofs) Fetch(_ context.Context, t target.Target) (*upstream.Response, error) {
	return nil, &cache.Error{Reason: cache.NotCached, Source: "import", Text: NotInBundle + t.String(), MissingProof: cache.MissingFile(t), Err: upstream.ErrNotBrought}
}

// ask asks the caller once for all that wait for a file.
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
		return nil, &cache.Error{Reason: cache.NotCached, Source: "import", Text: "the import has ended"}
	}
}

// answer takes what the caller answers; false: it is something else.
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
