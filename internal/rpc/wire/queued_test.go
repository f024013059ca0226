package wire_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestQueuedRequestOutlastsAShortPauseOfItsNode(t *testing.T) {
	t.Parallel()
	for pause, want := range map[time.Duration]error{9 * time.Second: nil, time.Minute: wire.ErrSilent} {
		synctest.Test(t, func(t *testing.T) {
			data, queued := pattern(10), progress()
			queued.GetProgress().Phase = ringmodv1.FillPhase_FILL_PHASE_QUEUED
			cc, _ := serve(t, func(req *ringmodv1.GetRequest, stream getStream) error {
				if req.GetClient() != 7 {
					t.Errorf("the node got client %d, want 7", req.GetClient())
				}
				_ = stream.Send(queued)
				_ = work.Sleep(stream.Context(), pause)
				return play(nil, headerOf(data), chunk(0, data), trailerOf(data))(req, stream)
			})
			alive, stop := context.WithTimeout(t.Context(), time.Second)
			defer stop()
			ctx, op := queuing.Start(t.Context(), 7, nil)
			_, _, err := drain(ctx, cc, zipRequest(t), wire.Options{Alive: alive})
			if !errors.Is(err, want) || op.IsQueued() || op.QueueTime() != min(pause, 10*time.Second) {
				t.Errorf("pause of %v: got %v after %v in the queue, want %v", pause, err, op.QueueTime(), want)
			}
		})
	}
}

func TestHitDoesNotWaitForTheStreamsOfMisses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		data := pattern(10)
		cc, _ := serve(t, func(req *ringmodv1.GetRequest, stream getStream) error {
			if req.GetMode() == ringmodv1.Mode_MODE_ALLOW_FILL {
				<-stream.Context().Done()
			}
			return play(nil, headerOf(data), chunk(0, data), trailerOf(data))(req, stream)
		})
		miss, hit := zipRequest(t), zipRequest(t)
		miss.Mode, hit.Mode = cacheapi.AllowFill, cacheapi.OnlyIfCached
		for range 2000 {
			go func() { _, _ = wire.Get(t.Context(), cc, miss, wire.Options{}) }()
		}
		synctest.Wait()
		start := time.Now()
		if _, _, err := drain(t.Context(), cc, hit, wire.Options{}); err != nil || time.Since(start) > 0 {
			t.Errorf("got %v after %v, want the object immediately", err, time.Since(start))
		}
	})
}
