package route

import (
	"context"
	"io"
	"log/slog"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

// coordinators is a cluster in which only the source "other mirror" is foreign to this region.
type coordinators struct {
	Peers

	list []Coordinator
}

func (c coordinators) Coordinators(target.Target) []Coordinator { return c.list }
func (coordinators) Regions() Regions                           { return nil }
func (coordinators) Usable(string) bool                         { return true }
func (coordinators) HasOtherMirror(source string) bool          { return source == "other mirror" }

func TestFailoverEndsInAnAbsenceOnlyIfAnUpstreamOfThisRegionReportsIt(t *testing.T) {
	t.Parallel()
	var (
		missing     = &cacheapi.Error{Reason: cacheapi.NotFound}
		foreign     = &cacheapi.Error{Reason: cacheapi.NotFound, Source: "other mirror"}
		offline     = &cacheapi.Error{Reason: cacheapi.NotCached}
		broken      = &cacheapi.Error{Reason: cacheapi.Broken}
		unreachable = &cacheapi.Error{Reason: cacheapi.Broken, Unreachable: true}
		limited     = &cacheapi.Error{Reason: cacheapi.Busy, Source: "upstream"}
	)
	for name, tt := range map[string]struct {
		far, own, want error
		failing        bool
	}{
		"same mirror":                 {far: missing, want: missing},
		"assumed absence":             {far: &cacheapi.Error{Reason: cacheapi.NotFound, Source: "other mirror", Assumed: true}, want: missing},
		"only the own mirror has it":  {far: foreign},
		"own mirror fails":            {far: foreign, own: unreachable, want: broken},
		"own mirror is known to fail": {far: foreign, failing: true, want: broken},
		"coordinator offline":         {far: offline},
		"coordinator down":            {far: io.EOF},
		"coordinator faulty":          {far: &cacheapi.Error{}},
		"coordinator busy":            {far: &cacheapi.Error{Reason: cacheapi.Busy, Source: "far"}},
		"its upstream fails":          {far: broken},
		"its upstream is slow":        {far: &cacheapi.Error{Reason: cacheapi.Slow}},
		"wrong content":               {far: &cacheapi.Error{Reason: cacheapi.Mismatch}, want: &cacheapi.Error{Reason: cacheapi.Mismatch}},
		"purged":                      {far: &cacheapi.Error{Reason: cacheapi.Purged, Source: "far"}, want: &cacheapi.Error{Reason: cacheapi.Purged}},
		"coordinator denied":          {far: &cacheapi.Error{Reason: cacheapi.Denied}},
		"upstream limits the rate":    {far: limited, want: limited},
		"failure, then offline":       {far: broken, own: offline, want: broken},
		"no route from any region":    {far: unreachable, own: unreachable, want: broken},
		"no route from this region":   {far: offline, own: unreachable, want: unreachable},
		"all offline":                 {far: offline, own: offline, want: offline},
	} {
		list := []Coordinator{{ID: "far", Region: "us", Far: true}, {ID: "self", Self: true, Failing: tt.failing}}
		f := Failover{Peers: coordinators{list: list}, Log: slog.New(slog.DiscardHandler)}
		err := f.Run(t.Context(), archivedZip, list[0], func(_ context.Context, c Coordinator) error {
			if c.Far {
				return tt.far
			}
			return tt.own
		})
		got, want := cacheapi.Details(err), cacheapi.Details(tt.want)
		if (err == nil) != (tt.want == nil) || got.Reason != want.Reason || got.Unreachable != want.Unreachable {
			t.Errorf("%s: got %#v, want %#v", name, err, tt.want)
		}
	}
}
