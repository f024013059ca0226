package gateway

import (
	"testing"

	"github.com/ringmod/ringmod/internal/target"
)

func TestPrivateVersionsAreNeverPrefetched(t *testing.T) {
	t.Parallel()
	g, err := New(Config{Cache: struct{ Cache }{}, Private: "gateway.test", NodesPrivate: func() string { return "nodes.test" }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Close)
	for path, private := range map[string]bool{"public.test/m": false, "gateway.test/m": true, "nodes.test/m": true} {
		for file, want := range map[string]bool{"list": false, "v1.0.0.info": private, "v1.0.0.mod": private, "v1.0.0.zip": private} {
			if got := g.skipPrefetch(target.MustParse(path + "/@v/" + file)); got != want {
				t.Errorf("%s, %s: skipped = %v", path, file, got)
			}
		}
	}
}
