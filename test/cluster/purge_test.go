package cluster

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// checkPurged returns an error unless p responds to each name with 410 and the purge's reason.
func checkPurged(p *harness.Process, reason string, names ...string) error {
	for _, name := range names {
		status, text, err := systest.Get(p, name)
		if err != nil {
			return err
		}
		if status != http.StatusGone || !strings.Contains(text, "purged by an operator of this cache: "+reason) {
			return fmt.Errorf("%s responds to %s with %d, %.80q", p.Name, name, status, text)
		}
	}
	return nil
}

// A version is purged while one of its replicas is stopped. All gateways must refuse the version,
// and no member may fetch it again. The replica must delete its copy when it restarts, even if its
// index is lost. Finally, the purge is lifted.
func TestPurgeAlsoAppliesToANodeThatWasStopped(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 3, 2)
	follower := c.StartGateway(harness.Spec{Name: "g3", ViewFrom: []string{c.Member("n1").GRPC}})
	gateways = append(gateways, follower)
	c.WaitConverged()
	all := systest.AddModules(t, fake, "m", 6, 300<<10)
	newer := all[0]
	newer.Version = "v1.1.0"
	fake.Add(newer)
	objects := systest.ObjectsOf(fake, append(all, newer))
	purged := slices.Sorted(maps.Keys(systest.ObjectsOf(fake, all[:1])))
	for _, g := range gateways {
		systest.ReadConcurrently(t, g, objects)
		wantList(t, g, "v1.0.0\nv1.1.0\n")
	}
	systest.WaitForCopies(t, c, objects)
	stopped := c.Replicas("default", purged[0])[0]
	c.Member(stopped).Stop()
	requestsBefore := len(fake.Requests())

	status, out, errOut := harness.Run(t, nil, "purge", "example.com/m0@v1.0.0", "--reason", "leaked", "--addr", c.Running()[0].GRPC)
	if status != 1 || !strings.Contains(out, "NOT CONFIRMED by "+stopped) || !strings.Contains(errOut, stopped) {
		t.Errorf("purge exited with status %d:\n%s%s", status, out, errOut)
	}
	for _, g := range gateways {
		t.Logf("%s refuses the version %v after the command finished", g.Name, systest.Within(t, systest.Timeout, g.Name+" to enforce the purge", func() error { return checkPurged(g, "leaked", purged...) }))
		wantList(t, g, "v1.1.0\n")
	}
	if got := c.Holders(purged[2]); !slices.Equal(got, []string{stopped}) {
		t.Errorf("stored on %v, want only %v", got, stopped)
	}

	// Delete the index, so that the node must find the purged files by looking at its disk.
	if err := os.Remove(filepath.Join(c.DataDir(stopped), "index.db")); err != nil {
		t.Fatal(err)
	}
	c.Restart(stopped)
	systest.Within(t, systest.Timeout, "the node to delete its copy", func() error {
		if got := c.Holders(purged[2]); len(got) > 0 {
			return fmt.Errorf("stored on %v", got)
		}
		return nil
	})
	c.WaitConverged()
	for _, g := range gateways {
		delete(objects, purged[0])
		delete(objects, purged[1])
		delete(objects, purged[2])
		systest.ReadConcurrently(t, g, objects)
		if err := checkPurged(g, "leaked", purged...); err != nil {
			t.Error(err)
		}
	}
	wantGone(t, c, fake, requestsBefore, purged)

	status, out, errOut = harness.Run(t, nil, "explain", "example.com/m0@v1.0.0", "--addr", c.Running()[0].GRPC)
	if status != 0 || !strings.Contains(out, "PURGED by an operator") || !strings.Contains(out, "leaked") || !strings.Contains(out, "not cached on any node") {
		t.Errorf("explain exited with status %d:\n%s%s", status, out, errOut)
	}
	status, out, errOut = harness.Run(t, nil, "purge", "example.com/m0@v1.0.0", "--lift", "--addr", c.Running()[2].GRPC)
	if status != 0 || !strings.Contains(out, "Confirmed by n1, n2 and n3.") {
		t.Errorf("purge --lift exited with status %d:\n%s%s", status, out, errOut)
	}
	again := systest.ObjectsOf(fake, all[:1])
	for _, g := range gateways {
		systest.Within(t, systest.Timeout, g.Name+" to serve the version again", func() error { return systest.FetchAndVerify(g, purged[2], again[purged[2]]) })
	}
}

// wantGone fails the test if a node stores one of the named files, or if upstream received a
// request for one. The skip argument is the number of earlier upstream requests to ignore.
func wantGone(t *testing.T, c *harness.Cluster, fake *upstreamtest.Server, skip int, names []string) {
	t.Helper()
	for _, name := range names {
		if got := c.Holders(name); len(got) > 0 {
			t.Errorf("%s is stored on %v", name, got)
		}
		for _, r := range fake.Requests()[skip:] {
			if strings.HasSuffix(r, name) {
				t.Errorf("upstream received a request for %s", name)
			}
		}
	}
}

func wantList(t *testing.T, g *harness.Process, want string) {
	t.Helper()
	if status, text, err := systest.Get(g, "example.com/m0/@v/list"); err != nil || status != http.StatusOK || text != want {
		t.Errorf("%s lists %q with %d, %v, want %q", g.Name, text, status, err, want)
	}
}
