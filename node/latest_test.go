package node_test

import (
	"bytes"
	"net/http"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

func TestUpstreamWithoutLatestSendsEachVersionFileOnce(t *testing.T) {
	t.Parallel()
	const latest, info, mod = modPath + "/@latest", modPath + "/@v/" + modVers + ".info", modPath + "/@v/" + modVers + ".mod"
	for name, test := range map[string]struct {
		prefetch bool
		requests []string
	}{
		"latest first":      {false, []string{latest, info, mod}},
		"latest last":       {false, []string{info, mod, latest}},
		"latest prefetched": {true, []string{latest, info, mod}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			up := upstreamtest.New(t, upstreamtest.Module{Path: modPath, Version: modVers})
			up.Fault("/@latest", upstreamtest.Fault{Status: http.StatusNotFound})
			n, _ := newNode(t, node.Config{Source: loopbackClient(t, up.URL), Readahead: true})
			if test.prefetch {
				if err := <-startPrefetch(t.Context(), n, target.MustParse(latest)); err != nil {
					t.Fatal(err)
				}
			}
			for _, file := range test.requests {
				body, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(file)})
				if err != nil {
					t.Fatalf("%s: %v", file, err)
				}
				if want := up.Info(modPath, modVers); file == latest && !bytes.Equal(body, want) {
					t.Errorf("@latest is %s, want %s", body, want)
				}
			}
			if up.Count(".info") != 1 || up.Count(".mod") != 1 {
				t.Errorf("upstream got %q, want one request for each version file", up.Requests())
			}
		})
	}
}
