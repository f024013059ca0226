package watch_test

import (
	"context"
	"log/slog"
	"testing"

	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/rpc/watch"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestHandleAppliesSettingsBeforeTombstones(t *testing.T) {
	t.Parallel()
	msg := &ringmodv1.WatchViewResponse{
		Private: "corp.example.com", Archive: true, Tombstones: []*ringmodv1.Tombstone{{}},
		Refreshes: []*ringmodv1.RefreshOrder{{Path: "example.com/m", Number: 7}},
	}
	watch.Handler{}.Handle(t.Context(), msg) // nil receivers are skipped

	private, archive, tombstones := "", false, 0
	h := watch.Handler{
		OnPrivate: func(patterns string) { private = patterns },
		OnArchive: func(exists bool) { archive = exists },
		OnTombstones: func(_ context.Context, all []*ringmodv1.Tombstone) {
			if tombstones = len(all); private != msg.GetPrivate() || !archive {
				t.Errorf("private = %q, archive = %v when the tombstones arrived", private, archive)
			}
		},
		Refreshes: refresh.New(), Logger: slog.New(slog.DiscardHandler),
	}
	h.Handle(t.Context(), msg)
	if number := h.Refreshes.Latest("example.com/m").Number; tombstones != 1 || number != 7 {
		t.Errorf("got %d tombstones and refresh %d, want 1 and 7", tombstones, number)
	}
}
