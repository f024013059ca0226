package age

import (
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
)

func TestAgesSurviveTheLossOfANodeBeforeTheirFirstUse(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a, started := c.start("a", 0), time.Now()
		c.start("b", 0)
		c.store(a, target.MustParse(privatePath+"/@v/v1.0.0.zip"), "zip", h1Of("before the upgrade"))
		c.pass(time.Minute)
		zip, arrived := target.MustParse(privatePath+"/@v/v1.1.0.zip"), time.Now()
		c.store(a, zip, "zip", h1Of("new"))
		entry, err := a.disk.Stat(zip.String())
		if err != nil {
			t.Fatal(err)
		}
		a.log.Stored(entry)
		c.publish("v1.0.0")
		a.log.Observe(testKey, 1)
		c.pass(time.Second)
		a.stop()
		c.pass(week)
		c.with(func() {
			if c.heads+c.lookups > 0 {
				t.Errorf("%d upstream requests before any use", c.heads+c.lookups)
			}
		})
		c.wantSince("b", privatePath, "v1.0.0", started)
		c.wantSince("b", privatePath, "v1.1.0", arrived)
		c.wantSince("b", publicPath, "v1.0.0", arrived)
	})
}

func TestStartedVersionIsDatedInTheBackground(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		c.start("a", 0)
		c.with(func() { c.zips["v1.0.0"] = "content" })
		client, started := c.gateway("a"), time.Now()
		go func() { _ = client.Run(t.Context()) }()
		client.StartAging(module.Version{Path: privatePath, Version: "v1.0.0"})
		c.pass(week)
		c.wantSince("a", privatePath, "v1.0.0", started)
	})
}

func TestCachedAgeOfADownloadAppliesOnlyToTheSameContent(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a := c.start("a", 0)
		c.with(func() { c.zips["v1.0.0"] = "content" })
		client := c.gateway("a")
		first := c.age(client, privatePath, "v1.0.0", true)
		a.stop()
		c.pass(week)
		client.DropUnrecorded()
		q := policy.AgeQuery{Path: privatePath, Versions: []string{"v1.0.0"}, Download: true, H1: h1Of("content")}
		if ages, err := client.Ages(t.Context(), q); err != nil || ages[0] != first {
			t.Errorf("the same content: got %+v, %v, want %+v", ages, err, first)
		}
		for _, q.H1 = range []string{"", h1Of("other")} {
			if _, err := client.Ages(t.Context(), q); cacheapi.ReasonOf(err) != cacheapi.Busy {
				t.Errorf("hash %q: got %v, want busy", q.H1, err)
			}
		}
	})
}
