package age

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/consistency/age/observed"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestFirstDateSurvivesRestartAndNodeLoss(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a, b := c.start("a", 0), c.start("b", 0)
		c.publish("v1.0.0")
		first := c.age(c.gateway("a"), publicPath, "v1.0.0", false)
		if first.Basis != policy.AgeFromTree || !first.Since.Equal(time.Now()) {
			t.Fatalf("got %+v, want a tree seen now", first)
		}
		c.wantSince("b", publicPath, "v1.0.0", first.Since)
		a.stop()
		b.stop()
		c.pass(week)
		b = c.start("b", 0)
		c.wantSince("b", publicPath, "v1.0.0", first.Since)
		c.start("c", 0)
		c.pass(2 * time.Second)
		b.stop()
		c.wantSince("c", publicPath, "v1.0.0", first.Since)
	})
}

func TestHeadsAreRequestedHourlyOnlyWhenAgesAreUsed(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a := c.start("a", 0)
		c.publish("v1.0.0")
		if _, err := a.ExportAges(t.Context(), &ringmodv1.ExportAgesRequest{Trees: true}); err != nil {
			t.Fatal(err)
		}
		c.pass(2 * time.Hour)
		c.with(func() {
			if c.heads != 0 {
				t.Errorf("%d requests for the head before any use", c.heads)
			}
		})
		before := c.age(c.gateway("a"), publicPath, "v1.0.0", false).Since
		a.stop()
		c.start("a", 0)
		c.publish("v1.1.0")
		c.pass(2 * time.Hour)
		if got := c.age(c.gateway("a"), publicPath, "v1.1.0", false); got.Since.Sub(before) > time.Hour || !got.NotBefore.Equal(before) {
			t.Errorf("got %+v, want at most an hour after %v", got, before)
		}
	})
}

func TestUpgradedClusterUsesShippedPairsAndStoredFiles(t *testing.T) {
	t.Parallel()
	inCluster(t, func(_ *testing.T, c *cluster) {
		shipped := time.Now().Add(-week)
		c.shipped = []observed.Pair{{Size: 1, Time: shipped}}
		c.start("a", 0)
		b := c.start("b", 0)
		c.publish("v1.0.0", "v1.1.0", "v1.2.0", "v1.3.0", "v1.4.0")
		stored := time.Now()
		c.store(b, target.MustParse("sumdb/sum.golang.org/lookup/example.com/other@v1.0.0"), "0 2", "")
		c.store(b, target.MustParse(publicPath+"/@v/v1.2.0.zip"), "zip", h1Of("v1.2.0"))
		c.store(b, target.MustParse(publicPath+"/@v/v1.3.0.zip"), "zip", h1Of("other content"))
		c.store(b, target.MustParse(privatePath+"/@v/v1.0.0.zip"), "zip", h1Of("private"))
		c.pass(week)
		now := time.Now().Add(roundTrip)
		c.wantSince("a", publicPath, "v1.3.0", now)
		c.wantSince("a", publicPath, "v1.0.0", shipped)
		c.wantSince("a", publicPath, "v1.1.0", stored)
		c.wantSince("a", publicPath, "v1.2.0", stored)
		c.wantSince("a", publicPath, "v1.4.0", now)
		c.wantSince("a", privatePath, "v1.0.0", stored)
	})
}

func TestOneWrongClockDoesNotChangeDates(t *testing.T) {
	t.Parallel()
	for _, skew := range []time.Duration{-52 * week, 52 * week} {
		inCluster(t, func(_ *testing.T, c *cluster) {
			wrong := c.start("a", skew)
			c.start("b", 0)
			c.start("c", 0)
			c.publish("v1.0.0")
			now := time.Now().Add(roundTrip)
			c.wantSince("a", publicPath, "v1.0.0", now)
			c.wantSince("b", publicPath, "v1.0.0", now)
			c.store(wrong, target.MustParse(privatePath+"/@v/v1.0.0.zip"), "zip", h1Of("private"))
			c.wantSince("b", privatePath, "v1.0.0", time.Now())
		})
	}
}

func TestPrivateAgeStartsAtDownloadAndRestartsWithNewContent(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a := c.start("a", 0)
		c.start("b", 0)
		client := c.gateway("a", "b")
		c.with(func() { c.zips["v1.0.0"] = "first" })
		if got := c.age(client, privatePath, "v1.0.0", false); got != (policy.Age{}) {
			t.Errorf("before a download: %+v, want unknown", got)
		}
		first := c.age(client, privatePath, "v1.0.0", true)
		if first.Basis != policy.AgeFirstSeen || !first.Since.Equal(time.Now()) {
			t.Errorf("at the first download: %+v, want first seen now", first)
		}
		a.stop()
		c.pass(time.Minute)
		if got := c.age(client, privatePath, "v1.0.0", true); got != first {
			t.Errorf("after the loss of a node: %+v, want %+v", got, first)
		}
		c.with(func() { c.zips["v1.0.0"] = "second" })
		if got := c.age(client, privatePath, "v1.0.0", true); !got.Since.Equal(time.Now()) {
			t.Errorf("after a change: %+v, want now", got)
		}
		c.wantSince("b", privatePath, "v1.0.0", time.Now())
		_, err := client.Ages(t.Context(), policy.AgeQuery{Path: privatePath, Versions: []string{"v1.9.0"}, Download: true})
		if cacheapi.ReasonOf(err) != cacheapi.NotFound {
			t.Errorf("missing zip: %v, want not found", err)
		}
		if c.lookups != 0 {
			t.Errorf("%d lookups of a private module", c.lookups)
		}
	})
}

func manyVersions(n int) []string {
	versions := make([]string, n)
	for i := range versions {
		versions[i] = fmt.Sprintf("v1.%d.0", i)
	}
	return versions
}

func TestColdListContinuesAfterTheClientLeaves(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a := c.start("a", 0)
		client, q := c.gateway("a"), policy.AgeQuery{Path: publicPath, Versions: manyVersions(2000)}
		c.publish(q.Versions...)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := client.Ages(ctx, q); cacheapi.ReasonOf(err) != cacheapi.Slow {
			t.Fatalf("got %v, want a timeout", err)
		}
		c.pass(64 * roundTrip)
		a.stop()
		c.pass(time.Hour)
		ages, err := client.Ages(t.Context(), q)
		if err != nil || ages[1999].Basis != policy.AgeFromTree {
			t.Fatalf("without nodes: %v, want the cached ages", err)
		}
		if c.lookups != 2000 || c.widest != listLookups {
			t.Errorf("%d lookups, %d concurrently; want 2000 and %d", c.lookups, c.widest, listLookups)
		}
	})
}

func TestMissingRecordIsUnknownAndFailureIsAnError(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.start("a", 0)
		client, q := c.gateway("a"), policy.AgeQuery{Path: publicPath, Versions: manyVersions(500), CachedOnly: true}
		if ages, err := client.Ages(t.Context(), q); err != nil || ages[0] != (policy.Age{}) || c.lookups != 0 {
			t.Fatalf("cached only: %v and %d lookups, want unknown ages and none", err, c.lookups)
		}
		q.CachedOnly = false
		c.with(func() { c.failure = &cacheapi.Error{Reason: cacheapi.Broken} })
		if _, err := client.Ages(t.Context(), q); cacheapi.ReasonOf(err) != cacheapi.Broken || c.lookups > 2*listLookups {
			t.Fatalf("got %v after %d lookups, want an early upstream failure", err, c.lookups)
		}
		c.with(func() { c.failure = &cacheapi.Error{Reason: cacheapi.Gone} })
		if got := c.age(client, publicPath, "v1.0.0", false); got != (policy.Age{}) {
			t.Errorf("got %+v, want unknown", got)
		}
		c.with(func() { c.failure = nil })
		c.publish("v1.0.0")
		c.pass(youngTTL)
		if got := c.age(client, publicPath, "v1.0.0", false); got.Basis != policy.AgeFromTree {
			t.Errorf("got %+v, want the new record", got)
		}
	})
}

func TestOldNodesAreSkipped(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		old := c.start("a", 0)
		c.with(func() { old.obsolete = true })
		c.start("b", 0)
		c.publish("v1.0.0")
		if got := c.age(c.gateway("a", "b"), publicPath, "v1.0.0", false); got.Basis != policy.AgeFromTree {
			t.Errorf("got %+v, want a date", got)
		}
		if _, err := c.gateway("a").Ages(t.Context(), policy.AgeQuery{Path: publicPath, Versions: []string{"v1.0.0"}}); cacheapi.ReasonOf(err) != cacheapi.Busy {
			t.Errorf("got %v, want busy", err)
		}
	})
}

func TestImportReachesAllNodesAndRefusesFutureTimes(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a, b := c.start("a", 0), c.start("b", 0)
		past := time.Now().Add(-week)
		c.publish("v1.0.0")
		_, err := a.ImportAges(t.Context(), &ringmodv1.ImportAgesRequest{Evidence: &ringmodv1.AgeEvidence{
			Trees: []*ringmodv1.TreeObservation{
				{Key: testKey, Size: 1, Time: timestamppb.New(past)},
				{Key: testKey, Size: 9, Time: timestamppb.New(time.Now().Add(time.Hour))},
				{Key: testKey + "\n", Size: 5, Time: timestamppb.New(past)},
			},
			Sightings: []*ringmodv1.Sighting{
				{Module: privatePath, Version: "v1.0.0", H1: h1Of("zip"), Time: timestamppb.New(past)},
				{Module: privatePath, Version: "v1.1.0", H1: "h1:short", Time: timestamppb.New(past)},
				{Module: privatePath, Version: "v1.2.0", H1: h1Of("zip")},
			},
		}})
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("got %v, want InvalidArgument", err)
		}
		a.stop()
		c.wantSince("b", publicPath, "v1.0.0", past)
		resp, err := b.ExportAges(t.Context(), &ringmodv1.ExportAgesRequest{
			Trees: true, Versions: []string{privatePath + "@v1.0.0", privatePath + "@v1.1.0", privatePath + "@v1.2.0"},
		})
		if e := resp.GetEvidence(); err != nil || len(e.GetTrees()) != 1 || len(e.GetSightings()) != 1 {
			t.Errorf("exported %v, %v; want only the valid statements", e, err)
		}
	})
}

func BenchmarkWarmList(b *testing.B) {
	client, q := NewClient(ClientConfig{}), policy.AgeQuery{Path: publicPath, Versions: manyVersions(2000)}
	for _, m := range versionsOf(q.Path, q.Versions) {
		client.results.Add(resultKey{Version: m}, result{age: policy.Age{Since: time.Now(), Basis: policy.AgeFromTree, Recorded: true}, checked: time.Now().Add(time.Hour)})
	}
	for b.Loop() {
		if _, err := client.Ages(b.Context(), q); err != nil {
			b.Fatal(err)
		}
	}
}
