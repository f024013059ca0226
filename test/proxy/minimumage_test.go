package proxy

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
)

func TestLatestFallsBackToACachedCommitIfTheNewestIsDenied(t *testing.T) {
	t.Parallel()
	earlier := upstreamtest.Module{Path: "example.com/untagged", Version: "v0.0.0-20200101000000-aaaaaaaaaaaa"}
	head := upstreamtest.Module{Path: earlier.Path, Version: "v0.0.0-20210101000000-bbbbbbbbbbbb"}
	fake := upstreamtest.New(t, earlier, head)
	rules := filepath.Join(t.TempDir(), "rules.yaml")
	text := fmt.Sprintf("rules: [{modules: %s, versions: %s, deny: Broken.}]\n", head.Path, head.Version)
	if err := os.WriteFile(rules, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	p := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", fake.SumdbKey()+" "+fake.SumdbURL(), "--rules", rules)
	g := harness.NewGo(t, "GOPROXY="+p.URL(), "GOSUMDB="+fake.SumdbKey())
	g.Must("mod", "download", earlier.Path+"@"+earlier.Version)
	if got := g.Must("list", "-m", earlier.Path+"@latest"); !strings.Contains(got, earlier.Version) {
		t.Errorf("got %q, want %s", got, earlier.Version)
	}
}
