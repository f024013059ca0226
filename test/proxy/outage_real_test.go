package proxy

import (
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
)

// The server reaches the network only through a relay, which the test closes. It never reaches a code host.
func TestRealToolsInstallAndAProjectTidiesAfterTheNetworkIsRemoved(t *testing.T) { //nolint:paralleltest // needs exclusive use of the machine
	first, err := url.Parse(strings.FieldsFunc(realUpstream(t), func(r rune) bool { return r == ',' || r == '|' })[0])
	if err != nil {
		t.Fatal(err)
	}
	relay := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(first) }})
	defer relay.Close()
	noNetwork := []string{"HTTP_PROXY=http://127.0.0.1:1", "HTTPS_PROXY=http://127.0.0.1:1", "NO_PROXY=", "no_proxy="}
	flags := []string{"--data-dir", t.TempDir(), "--upstream", relay.URL + ",direct"}

	// run returns the go.sum file that go mod tidy has written.
	run := func() string {
		server := harness.ServeEnv(t, noNetwork, flags...)
		defer server.Stop()
		newGo := func() *harness.Go { return harness.NewGo(t, append(noNetwork, "GOPROXY="+server.URL())...) }
		for _, tool := range []string{
			"golang.org/x/tools/cmd/goimports@v0.46.0",
			"google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.11",
			"mvdan.cc/gofumpt@v0.9.2",
		} {
			newGo().Must("install", "-trimpath", tool) // the flag lets the second run use the build cache
		}
		const project = "github.com/spf13/viper@v1.21.0"
		g := newGo()
		g.Must("mod", "download", project)
		if err := os.CopyFS(g.Dir, os.DirFS(filepath.Join(g.ModCache, project))); err != nil {
			t.Fatal(err)
		}
		g.Write("go.sum", "") // so that each module needs its checksum record
		g.Must("mod", "tidy")
		sums, err := os.ReadFile(filepath.Join(g.Dir, "go.sum"))
		if err != nil {
			t.Fatal(err)
		}
		return string(sums)
	}
	online := run()
	relay.Close()
	if offline := run(); offline != online || online == "" {
		t.Errorf("go.sum without the network:\n%s\nwant:\n%s", offline, online)
	}
}
