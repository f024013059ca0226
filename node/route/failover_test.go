package route

import (
	"context"
	"log/slog"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

// twoMirrors is a cluster whose home region has another mirror than this node's region.
type twoMirrors struct{ Peers }

func (twoMirrors) HasOtherMirror(string) bool { return true }
func (twoMirrors) Regions() Regions           { return nil }

func (twoMirrors) Coordinators(target.Target) []Coordinator {
	return []Coordinator{{ID: "far", Region: "other", Far: true}, {ID: "self", Self: true}}
}

func TestAbsenceAtAnotherRegionsMirrorIsFinalOnlyIfTheOwnMirrorAgrees(t *testing.T) {
	t.Parallel()
	file := target.MustParse("example.com/m/@v/v1.0.0.mod")
	routes := Failover{Peers: twoMirrors{}, Log: slog.New(slog.DiscardHandler)}
	for _, own := range []cacheapi.Reason{cacheapi.NotFound, cacheapi.Broken, cacheapi.Slow} {
		err := routes.Run(t.Context(), file, twoMirrors{}.Coordinators(file)[0], func(_ context.Context, c Coordinator) error {
			if c.Far {
				return &cacheapi.Error{Reason: cacheapi.NotFound, Source: "far.example.com"}
			}
			return &cacheapi.Error{Reason: own, Source: "near.example.com"}
		})
		if got := cacheapi.ReasonOf(err); got != own {
			t.Errorf("the own mirror's response is %v, but the result is %v", own, err)
		}
	}
}

// oneRegion is a cluster of three nodes.
type oneRegion struct{ Peers }

func (oneRegion) Usable(string) bool { return true }
func (oneRegion) Regions() Regions   { return nil }

func (oneRegion) Coordinators(target.Target) []Coordinator {
	return []Coordinator{{ID: "a"}, {ID: "b"}, {ID: "self", Self: true}}
}

func TestZipThatAProxyRefusesOrReplacesIsTriedOnOneMoreNode(t *testing.T) {
	t.Parallel()
	routes := Failover{Peers: oneRegion{}, Log: slog.New(slog.DiscardHandler)}
	for _, tt := range []struct {
		file, source string
		reason       cacheapi.Reason
		attempts     int
	}{
		{"zip", "proxy", cacheapi.Denied, 2},
		{"zip", "proxy", cacheapi.Broken, 2},
		{"zip", "proxy", cacheapi.Mismatch, 2},
		{"zip", "proxy", cacheapi.NotFound, 1},
		{"zip", "proxy", cacheapi.Busy, 1},
		{"zip", "proxy", cacheapi.Slow, 1},
		{"zip", "direct", cacheapi.Denied, 1},
		{"mod", "proxy", cacheapi.Denied, 1},
	} {
		file, attempts := target.MustParse("example.com/m/@v/v1.0.0."+tt.file), 0
		err := routes.Run(t.Context(), file, routes.First(file), func(context.Context, Coordinator) error {
			attempts++
			return &cacheapi.Error{Reason: tt.reason, Source: tt.source}
		})
		if cacheapi.ReasonOf(err) != tt.reason || attempts != tt.attempts {
			t.Errorf("%+v: got %v after %d attempts", tt, err, attempts)
		}
	}
}
