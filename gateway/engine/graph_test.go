package engine_test

import (
	"context"
	"testing"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

func TestTextAboveTheSizeLimitIsUnavailable(t *testing.T) {
	t.Parallel()
	for size, want := range map[int64]int{cacheapi.MaxText: cacheapi.MaxText, cacheapi.MaxText + 1: 0} {
		get := func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
			return &cacheapi.Object{Size: size, Body: cacheapi.NewBytesBody(make([]byte, size))}, nil
		}
		if got := len(engine.ReadText(t.Context(), get, target.Target{}, true)); got != want {
			t.Errorf("got %d of %d bytes, want %d", got, size, want)
		}
	}
}
