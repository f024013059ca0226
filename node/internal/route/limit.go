package route

import (
	"context"
	"sync"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/internal/gate"
	"github.com/ringmod/ringmod/node/upstream"
)

// Limit returns a Source that sends at most n concurrent requests to s, which has no limits of its own.
func Limit(s Source, n int) Source { return limitedSource{s, gate.Fixed(gate.Limits{Slots: n})} }

type limitedSource struct {
	Source

	slots *gate.Gate
}

func (s limitedSource) FetchWith(ctx context.Context, t target.Target, v upstream.Validators, o call.Options) (resp *upstream.Response, err error) {
	leave, err := s.slots.Enter(ctx, t.Kind == target.Zip, o)
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Busy, Text: err.Error(), Err: err}
	}
	defer func() {
		if resp == nil || err != nil {
			leave()
			return
		}
		resp.Body = &cacheapi.ReleasingBody{ReadCloser: resp.Body, Done: sync.OnceFunc(leave)}
	}()
	return s.Source.FetchWith(ctx, t, v, o)
}
