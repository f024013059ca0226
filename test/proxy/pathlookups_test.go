package proxy

import (
	"net/http"
	"testing"
	"time"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const probedModule = "git.example.com/team/tool"

// serveProbedModule starts a server that has stored v1.0.0 of probedModule, with the package cmd/x.
func serveProbedModule(t *testing.T) (*gitserver.Server, *gitserver.Repo, *harness.Process) {
	t.Helper()
	host := gitserver.New(t)
	repo := host.Repo(probedModule)
	repo.Commit(map[string]string{"go.mod": "module " + probedModule + "\n", "cmd/x/x.go": "package main\n\nfunc main() {}\n"}, "v1.0.0")
	dir := t.TempDir()
	server := harness.ServeEnv(t, host.Env(), "--data-dir", dir, "--upstream", "direct", "--private", "git.example.com", "--sumdb", "off")
	harness.NewGo(t, "GOPROXY="+server.URL(), "GOSUMDB=off").Must("mod", "download", probedModule+"@v1.0.0")
	systest.WaitForStored(t, dir, probedModule+"/@v/list")
	return host, repo, server
}

func TestModuleThatWasSplitOffInAnOutageIsFoundWhenItsHostResponds(t *testing.T) {
	t.Parallel()
	host, repo, server := serveProbedModule(t)
	host.Intercept(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.WriteHeader(http.StatusInternalServerError)
	})
	if status, text, err := systest.Get(server, probedModule+"/cmd/x/@v/v1.0.0.info"); status != http.StatusNotFound {
		t.Fatalf("a directory of the zip: %d %q, %v; want 404", status, text, err)
	}
	repo.Commit(map[string]string{"cmd/x/go.mod": "module " + probedModule + "/cmd/x\n"}, "cmd/x/v1.0.0")
	host.Intercept(nil)
	systest.EventuallyWithin(t, 45*time.Second, "the new module is served before a cached 404 would expire", func() bool {
		status, _, _ := systest.Get(server, probedModule+"/cmd/x/@v/v1.0.0.info")
		return status == http.StatusOK
	})
}

func TestErrorForAPathAboveAStoredModuleIsCountedAsIgnored(t *testing.T) {
	t.Parallel()
	host, _, server := serveProbedModule(t)
	host.Down("git.example.com")
	harness.NewGo(t, "GOPROXY="+server.URL(), "GOSUMDB=off").Must("install", "-n", probedModule+"/cmd/x@v1.0.0")
	systest.Eventually(t, "both shorter paths are counted", func() bool { return server.Metric("ringmod_http_ignored_errors_total") == 2 })
}
