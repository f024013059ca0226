package holdings

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/purge/purgetest"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestCopyConflictsIfItHasAnotherHashAndIsNewerThanTheLastPurge(t *testing.T) {
	t.Parallel()
	different := map[target.Target]string{zipFile: otherHash, modFile: otherHash}
	own := &ringmodv1.Copy{H1: ourHash}
	for name, tt := range map[string]struct {
		own    *ringmodv1.Copy
		other  peer
		agreed bool
		want   []target.Target
	}{
		"no other copy":   {own, healthy, true, nil},
		"no own copy":     {nil, peer{copies: different}, true, nil},
		"same hash":       {own, peer{copies: map[target.Target]string{zipFile: ourHash}}, true, nil},
		"other zip":       {own, peer{copies: map[target.Target]string{zipFile: otherHash}}, false, []target.Target{zipFile}},
		"zip before .mod": {own, peer{copies: different}, false, []target.Target{zipFile, modFile}},
		"purged copy":     {own, peer{copies: different, age: 2 * time.Hour}, true, nil},
		"node down":       {own, stopped, false, nil},
	} {
		var got []target.Target
		c := Conflicts{
			Cluster: peers{tt.other}.cluster(t),
			Own: func(context.Context, target.Target) (*ringmodv1.Holding, error) {
				return &ringmodv1.Holding{Copy: tt.own}, nil
			},
			Resolve: func(file target.Target, _ string, _ *ringmodv1.Copy) { got = append(got, file) },
		}
		c.Cluster.Purges = purgetest.Versions{Last: time.Now().Add(-time.Hour)}
		if agreed := c.compare(t.Context(), zipFile.Module()); agreed != tt.agreed || !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %t, %v, want %t, %v", name, agreed, got, tt.agreed, tt.want)
		}
	}
}

func TestConflictIsReportedUntilItEndsUnlessAnArchiveDecides(t *testing.T) {
	t.Parallel()
	for archives, want := range map[bool]int{false: 2, true: 0} {
		synctest.Test(t, func(t *testing.T) {
			reports, own := 0, ourHash
			c := Conflicts{
				Cluster: peers{{copies: map[target.Target]string{zipFile: otherHash}}}.cluster(t), Suspects: NewSuspects(),
				Own: func(context.Context, target.Target) (*ringmodv1.Holding, error) {
					return &ringmodv1.Holding{Copy: &ringmodv1.Copy{H1: own}}, nil
				},
				Resolve: func(target.Target, string, *ringmodv1.Copy) {
					if reports++; reports == 2 {
						own = otherHash
					}
				},
			}
			c.Cluster.Archives = archives
			c.Suspects.Add(zipFile.Module())
			ctx, cancel := context.WithTimeout(t.Context(), 5*recheckInterval)
			defer cancel()
			if err := c.Run(ctx); err != nil || reports != want {
				t.Errorf("archive %t: got %d reports, %v, want %d", archives, reports, err, want)
			}
		})
	}
}

func TestConflictStaysOpenWhileEitherLocalFileIsUnreadable(t *testing.T) {
	t.Parallel()
	for _, unreadable := range []target.Target{zipFile, modFile} {
		c := Conflicts{Cluster: peers{healthy}.cluster(t), Own: func(_ context.Context, file target.Target) (*ringmodv1.Holding, error) {
			return nil, map[target.Target]error{unreadable: errTimeout}[file]
		}}
		if c.compare(t.Context(), zipFile.Module()) {
			t.Errorf("the nodes agree without %s", unreadable)
		}
	}
}
