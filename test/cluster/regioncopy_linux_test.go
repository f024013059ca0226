package cluster

import (
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
	"github.com/ringmod/ringmod/test/wan"
)

func TestCopyingRegionCatchesUpAndSurvivesTheLossOfTheOther(t *testing.T) {
	t.Parallel()
	versions := 1000
	if suite.Short() {
		versions = 30
	}
	link, fake := wan.New(t, 2, wan.Path{Delay: 50 * time.Millisecond}, 1), upstreamtest.NewUnstarted(t)
	c := harness.NewCluster(t, "--sumdb", fake.SumdbKey())
	for i, mode := range []string{"used", "all"} {
		region, flags := systest.RegionName(i), []string{"--upstream", systest.ServeAt(t, link.Sites[i], fake)}
		for _, name := range []string{"-n1", "-n2"} {
			c.StartNode(harness.Spec{Name: region + name, Region: region, Host: link.Sites[i], Flags: append(flags, "--copy", mode)})
		}
		c.StartGateway(harness.Spec{Name: region + "-g", Region: region, Host: link.Sites[i], Flags: []string{"--upstream", "off", "--http-addr", "127.0.0.1:0"}})
	}
	c.WaitConverged()
	copying := []string{"r2-n1", "r2-n2"}
	for _, name := range copying {
		c.Member(name).Stop()
	}

	all := systest.AddModules(t, fake, "m", versions, 300<<10)
	download := func(site int) {
		g, args := systest.NewGo(t, fake, c.Member(systest.RegionName(site)+"-g").URL(), "GOMAXPROCS=16"), []string{"mod", "download"}
		for _, m := range all {
			args = append(args, m.Path+"@"+m.Version)
		}
		var out string
		if err := link.Sites[site].Do(func() (err error) { out, err = g.Run(args...); return err }); err != nil {
			t.Fatalf("%v: %s", err, systest.Tail(out, 10))
		}
	}
	download(0)
	files := func(node string) (names []string) {
		return slices.DeleteFunc(systest.FilesBelow(t, filepath.Join(c.DataDir(node), "objects")), func(name string) bool {
			return strings.HasSuffix(name, "/list") || strings.HasSuffix(name, "/supported")
		})
	}
	systest.Eventually(t, "the first region to commit its files", func() bool {
		return len(files("r1-n1")) > 4*versions && len(files("r1-n1")) == len(files("r1-n2"))
	})

	traffic := func() int64 {
		return link.Stats(link.Sites[0], link.Sites[1]).Bytes + link.Stats(link.Sites[1], link.Sites[0]).Bytes
	}
	before, start := traffic(), time.Now()
	fake.Reset()
	for _, name := range copying {
		c.Restart(name)
	}
	for _, name := range copying {
		systest.EventuallyWithin(t, 5*time.Minute, name+" to catch up", func() bool {
			return c.Member(name).Metric("ringmod_disk_objects") > float64(4*versions) && len(files(name)) >= len(files("r1-n1"))
		})
	}
	t.Logf("caught up in %v, with %.2f times the size of the zips on the link", time.Since(start), float64(traffic()-before)/float64(versions*300<<10))
	requests := systest.WithoutLists(fake.Requests())
	if i := slices.IndexFunc(requests, func(r string) bool { return strings.Contains(r, "example.com") }); i >= 0 {
		t.Errorf("copying requested %s", requests[i])
	}

	for _, name := range []string{"r1-n1", "r1-n2", "r1-g"} {
		c.Member(name).Kill()
	}
	fake.SumdbOff(true)
	for _, m := range all {
		fake.Remove(m.Path, m.Version)
	}
	download(1)
	work.Each(t.Context(), 16, all, func(m upstreamtest.Module) {
		if status, list, err := systest.Get(c.Member("r2-g"), m.Path+"/@v/list"); status != http.StatusOK || !strings.Contains(list, m.Version) {
			t.Errorf("the list of %s: %d %q %v", m.Path, status, list, err)
		}
	})
}
