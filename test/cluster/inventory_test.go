package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func listVersions(t *testing.T, p *harness.Process, req *ringmodv1.ListVersionsRequest) *ringmodv1.ListVersionsResponse {
	t.Helper()
	resp, err := ringmodv1.NewInventoryServiceClient(p.Conn()).ListVersions(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	return resp
}

func TestInventoryPagingListsEachVersionOnceDespiteMembershipChanges(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 3, 1)
	mods := systest.AddModules(t, fake, "m", 30, 1<<10)
	var want, got []string
	for _, m := range mods {
		want = append(want, m.Path+"@"+m.Version)
	}
	systest.ReadAll(t, gateways[0], systest.ObjectsOf(fake, mods))
	systest.Within(t, time.Minute, "two replicas of each version", func() error {
		all := listVersions(t, c.Member("n1"), &ringmodv1.ListVersionsRequest{}).GetVersions()
		if len(all) != len(mods) || slices.ContainsFunc(all, func(v *ringmodv1.InventoryVersion) bool { return v.GetReplicas() < 2 }) {
			return fmt.Errorf("inventory: %v", all)
		}
		return nil
	})
	queried := []string{"n1", "n3"}
	for page, token := 0, ""; page == 0 || token != ""; page++ {
		switch page {
		case 2:
			c.Member("n2").Kill()
		case 4:
			c.StartNode(harness.Spec{Name: "n4"})
		}
		resp := listVersions(t, c.Member(queried[page%2]), &ringmodv1.ListVersionsRequest{PageSize: 3, PageToken: token})
		if partial := resp.GetCoverage().GetPartial(); partial != (page >= 2) {
			t.Errorf("page %d: coverage = %v", page, resp.GetCoverage())
		}
		for _, v := range resp.GetVersions() {
			got = append(got, v.GetModule()+"@"+v.GetVersion())
		}
		token = resp.GetNextPageToken()
	}
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("got %v\nwant %v", got, want)
	}
}

func TestNewClusterListsTheVersionsInAnExistingArchive(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, content := range map[string]string{
		"corp.example/a/@v/v1.0.0.zip":  "zip",
		"corp.example/a/@v/v1.0.0.info": `{"Version":"v1.0.0","Origin":{"VCS":"` + verify.Published + `"}}`,
		"m.example/!b/@v/v1.0.0.mod":    "module m.example/B\n",
	} {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	c, _ := systest.StartCluster(t, upstreamtest.New(t), 1, 0, "--archive", "file://"+filepath.ToSlash(dir), "--private", "corp.example")
	var resp *ringmodv1.ListVersionsResponse
	systest.Eventually(t, "a complete inventory", func() bool {
		resp = listVersions(t, c.Member("n1"), &ringmodv1.ListVersionsRequest{})
		return !resp.GetCoverage().GetPartial()
	})
	v := resp.GetVersions()
	if len(v) != 2 || !v[0].GetPublished() || v[0].GetSize() != 3 || v[0].GetCached() || v[1].GetModule() != "m.example/B" || !v[1].GetArchived() || v[1].GetPublished() {
		t.Errorf("versions = %v", v)
	}
}
