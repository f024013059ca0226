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
type wants struct {
	ended <-chan struct{} // closed with the import
	tell  func(*ringmodv1.ImportResponse)

	given sync.Map // the names of databases whose files have come

	mu      sync.Mutex
	waiting map[string]*want
}

// mayMislead reports whether an error may come from what the caller has given, which may be damaged, or of
// another database of that name.
func (w *wants) mayMislead(err error) bool {
	e, ok := errors.AsType[*cache.Error](err)
	if w == nil || !ok {
		return false
	}
	_, given := w.given.Load(e.Source)
	return given
}

type want struct {
	done chan struct{}
	data []byte // nil: the caller has none
}

// Fetch implements upstream.Source.
func (w *wants) Fetch(ctx context.Context, t target.Target) (*upstream.Response, error) {
	if t.Kind == target.SumdbLookup || t.Kind == target.SumdbTile { // the head in a folder is an old one
		data, err := w.ask(ctx, t.String())
		if err != nil {
			return nil, err
		}
		if data != nil {
			w.given.Store(t.DB, true)
			return response(io.NopCloser(bytes.NewReader(data)), int64(len(data))), nil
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
func (w *wants) ask(ctx context.Context, name string) ([]byte, error) {
	w.mu.Lock()
	one, asked := w.waiting[name]
	if !asked {
		one = &want{done: make(chan struct{})}
		w.waiting[name] = one
	}
	w.mu.Unlock()
	if !asked {
		w.tell(&ringmodv1.ImportResponse{Target: name, Wanted: true})
	}
	select {
	case <-one.done:
		return one.data, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-w.ended:
		return nil, &cache.Error{Reason: cache.NotCached, Source: "import", Text: "the import has ended"}
	}
}

// answer takes what the caller answers; false: it is something else.
func (w *wants) answer(req *ringmodv1.ImportRequest) bool {
	name := req.GetTarget()
	if !strings.HasPrefix(name, "sumdb/") {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if one := w.waiting[name]; one != nil {
		delete(w.waiting, name)
		if !req.GetAbsent() {
			one.data = append([]byte{}, req.GetData()...)
		}
		close(one.done)
	}
	return true
}
