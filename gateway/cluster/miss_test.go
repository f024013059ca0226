package cluster_test

import (
	"archive/zip"
	"bytes"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/gateway/cluster"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

// missCluster has two replicas and one other node in the gateway's region, and two replicas in another.
// It names them by their role for the given file.
func missCluster(t *testing.T, file, down string) (*fakeNodes, map[string]*fakeNode) {
	t.Helper()
	f := newNodes(t, "eu/a/n1", "eu/b/n2", "eu/c/n3", "us/a/u1", "us/b/u2")
	ranks := f.ranks(file)
	roles := map[string]*fakeNode{"near1": f.nodes[ranks[0]], "near2": f.nodes[ranks[1]], "other": f.nodes[ranks[2]], "far1": f.nodes["u1"], "far2": f.nodes["u2"]}
	for role := range strings.FieldsSeq(down) {
		roles[role].down, roles[role].silent = true, true
	}
	return f, roles
}

func TestMissIsFinalOnlyIfNoUnresponsiveNodeCouldContradictIt(t *testing.T) {
	t.Parallel()
	const region, allReplicas = "far1 far2", "near1 near2 far1 far2"
	for _, tt := range []struct {
		file, down, failing, private           string
		cachedOnly, uncertain, assumed, listed bool
		want                                   cacheapi.Reason
	}{
		// Upstream lacks the file. One replica speaks for its region.
		{file: "v1.0.0.mod", down: "near2 other far2", want: cacheapi.NotFound},
		{file: "v1.0.0.mod", down: region, want: cacheapi.Busy},
		{file: "v1.0.0.info", down: region, want: cacheapi.Busy},
		{file: "v1.0.0.mod", failing: region, want: cacheapi.Busy},
		// The coordinator's records cover these.
		{file: "v1.0.0.zip", down: region, want: cacheapi.NotFound},
		{file: "list", down: region, want: cacheapi.NotFound},
		{file: "v1.0.0.info", down: region, assumed: true, want: cacheapi.NotFound},
		{file: "v1.0.0.mod", down: region, private: "example.com", want: cacheapi.NotFound},
		{file: "v1.0.0.mod", down: allReplicas, private: "example.com", want: cacheapi.Busy},
		// No fill is allowed.
		{file: "v1.0.0.zip", cachedOnly: true, down: "near2 other far2", want: cacheapi.NotCached},
		{file: "v1.0.0.zip", cachedOnly: true, down: region, want: cacheapi.Busy},
		{file: "list", cachedOnly: true, down: region, want: cacheapi.NotCached},
		{file: "v1.info", cachedOnly: true, down: region, listed: true, want: cacheapi.NotCached},
		{file: "main.info", cachedOnly: true, down: region, want: cacheapi.NotCached},
		{file: "main.info", cachedOnly: true, down: region, listed: true, want: cacheapi.Busy},
		{file: "v1.0.0.mod", cachedOnly: true, down: region, want: cacheapi.Busy},
		{file: "v1.0.0.info", cachedOnly: true, down: region, private: "example.com", want: cacheapi.Busy},
		{file: "v1.0.0.zip", cachedOnly: true, down: "near1 near2", want: cacheapi.Busy},
		// After an uncertain miss, any node may have the file.
		{file: "v1.0.0.zip", cachedOnly: true, uncertain: true, want: cacheapi.NotCached},
		{file: "v1.0.0.zip", cachedOnly: true, uncertain: true, failing: "far2", want: cacheapi.Busy},
		{file: "v1.0.0.zip", cachedOnly: true, uncertain: true, down: "other", want: cacheapi.Busy},
	} {
		synctest.Test(t, func(t *testing.T) {
			req := request(t, "example.com/m/@v/"+tt.file)
			if tt.cachedOnly {
				req.Mode = cacheapi.OnlyIfCached
			}
			f, roles := missCluster(t, req.Target.String(), tt.down)
			for role := range strings.FieldsSeq(tt.failing) {
				roles[role].err = &cacheapi.Error{Reason: cacheapi.Internal}
			}
			roles["near1"].missErr = &cacheapi.Error{Reason: cacheapi.NotCached, Uncertain: tt.uncertain}
			for _, n := range f.nodes {
				n.fillErr = &cacheapi.Error{Reason: cacheapi.NotFound, Assumed: tt.assumed}
				if tt.listed {
					n.objects[listName] = []byte("v1.0.0\n")
				}
			}
			c := newCluster(t, f, func(cfg *cluster.Config) { cfg.Private = tt.private })
			if _, _, err := get(t, c, req); !reasonIs(err, tt.want) {
				t.Errorf("%+v: got %v, want %v", tt, err, tt.want)
			}
		})
	}
}

func zipWithPackage(t *testing.T) []byte {
	t.Helper()
	var parent bytes.Buffer
	w := zip.NewWriter(&parent)
	_, err := w.Create("example.com/m@v1.0.0/dir/a.go")
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return parent.Bytes()
}

func TestUnconfirmedMissIsAssumedOnlyForAPackageOfAParentModule(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		file, private   string
		listed, assumed bool
	}{
		{file: "dir/@v/v1.0.0.info", assumed: true},
		{file: "dir/@v/v1.0.0.mod", assumed: true},
		{file: "dir/@v/v1.0.0.zip"},
		{file: "dir/@v/v1.1.0.info"},
		{file: "other/@v/v1.0.0.info"},
		{file: "dir/@v/v1.0.0.info", listed: true},
		{file: "dir/@v/v1.0.0.info", private: "example.com/m", assumed: true},
		{file: "dir/@v/v1.0.0.info", private: "example.com/m/dir"}, // its public parent must not be requested
	} {
		synctest.Test(t, func(t *testing.T) {
			req := cacheapi.Request{Target: mustParse(t, "example.com/m/"+tt.file), Mode: cacheapi.OnlyIfCached}
			f, _ := missCluster(t, req.Target.String(), "far1 far2")
			for _, n := range f.nodes {
				n.objects[zipName] = zipWithPackage(t)
				if tt.listed {
					n.objects["example.com/m/dir/@v/list"] = nil
				}
			}
			_, _, err := get(t, newCluster(t, f, func(cfg *cluster.Config) { cfg.Private = tt.private }), req)
			want := map[bool]cacheapi.Reason{true: cacheapi.NotFound, false: cacheapi.Busy}[tt.assumed]
			if !reasonIs(err, want) || cacheapi.Details(err).Assumed != tt.assumed {
				t.Errorf("%+v: got %#v", tt, err)
			}
		})
	}
}

func TestUpstreamFailureIsReportedUnchangedWhileARegionIsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const info = "example.com/m/dir/@v/v1.0.0.info"
		f, _ := missCluster(t, info, "far1 far2")
		for _, n := range f.nodes {
			n.objects[zipName], n.fillErr = zipWithPackage(t), &cacheapi.Error{Reason: cacheapi.Broken, Source: "upstream"}
		}
		if _, _, err := get(t, newCluster(t, f, nil), request(t, info)); !reasonIs(err, cacheapi.Broken) {
			t.Errorf("got %v, want Broken", err)
		}
	})
}

func TestGoneUpstreamNeedsTheSameConfirmationAsNotFound(t *testing.T) {
	t.Parallel()
	for down, want := range map[string]cacheapi.Reason{"far1": cacheapi.Gone, "far1 far2": cacheapi.Busy} {
		synctest.Test(t, func(t *testing.T) {
			const mod = "example.com/m/@v/v1.0.0.mod"
			f, _ := missCluster(t, mod, down)
			for _, n := range f.nodes {
				n.fillErr = &cacheapi.Error{Reason: cacheapi.Gone}
			}
			if _, _, err := get(t, newCluster(t, f, nil), request(t, mod)); !reasonIs(err, want) {
				t.Errorf("with %s down: got %v, want %v", down, err, want)
			}
		})
	}
}
