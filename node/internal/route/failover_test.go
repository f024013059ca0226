package route

import (
	"log/slog"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

// twoMirrors is a cluster whose home region has another mirror than this node's region.
type twoMirrors struct{ Cluster }

func (twoMirrors) HasOtherMirror(string) bool { return true }

func (twoMirrors) Coordinators(target.Target) []Coordinator {
	return []Coordinator{{ID: "far", Region: "other", Far: true}, {ID: "self", Self: true}}
}

func TestAbsenceAtAnotherRegionsMirrorIsFinalOnlyIfTheOwnMirrorAgrees(t *testing.T) {
	t.Parallel()
	file := target.MustParse("example.com/m/@v/v1.0.0.mod")
	routes := Failover{Peers: twoMirrors{}, Log: slog.New(slog.DiscardHandler)}
	for _, own := range []cacheapi.Reason{cacheapi.NotFound, cacheapi.Broken, cacheapi.Slow} {
		err := routes.Run(t.Context(), file, twoMirrors{}.Coordinators(file)[0], func(c Coordinator) error {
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
