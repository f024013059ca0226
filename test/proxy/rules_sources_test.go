package proxy

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// denyOldVersions writes a rules file that denies the versions below v1.2.0 under example.com.
func denyOldVersions(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "rules.yaml")
	replaceFile(t, file, "rules:\n  - modules: example.com\n    versions: \"<v1.2.0\"\n    deny: Leaks credentials.\n")
	return file
}

func wantZipStatuses(t *testing.T, p *harness.Process, module string, want map[string]int) {
	t.Helper()
	for version, want := range want {
		if status, body, err := systest.Get(p, module+"/@v/"+version+".zip"); status != want {
			t.Errorf("zip of %s@%s: got %d %.200q, %v; want %d", module, version, status, body, err, want)
		}
	}
}

// The go command tries the next GOPROXY entry after a 404 or 410, so a denied version must get a
// 403 even if it is also missing or purged.
func TestDeniedVersionReturns403EvenIfPurgedOrMissing(t *testing.T) {
	t.Parallel()
	p := systest.ServeVerifying(t, upstreamtest.New(t, systest.FourVersions()...), t.TempDir(), "--rules", denyOldVersions(t))
	for _, version := range []string{"v1.0.0", "v1.3.0"} {
		if status, out := p.Command(t.Context(), "purge", "example.com/m@"+version, "--reason", "test"); status != 0 {
			t.Fatalf("purge: exit status %d: %s", status, out)
		}
	}
	wantZipStatuses(t, p, "example.com/m", map[string]int{
		"v1.0.0": http.StatusForbidden, "v1.0.9": http.StatusForbidden,
		"v1.2.0": http.StatusOK, "v1.3.0": http.StatusGone, "v1.9.0": http.StatusNotFound,
	})
	if _, body, err := systest.Get(p, "example.com/m/@v/list"); body != "v1.2.0\n" {
		t.Errorf("list: got %q, %v; want only v1.2.0", body, err)
	}
}

func TestRulesApplyToPublishedAndArchivedVersionsOffline(t *testing.T) {
	t.Parallel()
	fake, archive, rules := upstreamtest.New(t), t.TempDir(), denyOldVersions(t)
	flags := []string{"--sumdb", "off", "--upstream", fake.URL, "--private", "example.com", "--private-upstream", fake.URL, "--archive", "file://" + archive, "--rules", rules}
	want := map[string]int{"v1.0.0": http.StatusForbidden, "v1.2.0": http.StatusOK}

	online := harness.Serve(t, append([]string{"--data-dir", t.TempDir(), "--auth-file", systest.TokenFile(t)}, flags...)...)
	for version := range want {
		wantPublish(t, online, systest.PublishToken, version, "text", http.StatusCreated)
		systest.Eventually(t, version+" is archived", func() bool {
			_, err := os.Stat(filepath.Join(archive, "example.com/lib/@v", version+".zip"))
			return err == nil && online.Metric("ringmod_archive_waiting_objects") == 0
		})
	}
	wantZipStatuses(t, online, "example.com/lib", want)
	online.Stop()

	restored := harness.Serve(t, append([]string{"--data-dir", t.TempDir(), "--offline"}, flags...)...)
	wantZipStatuses(t, restored, "example.com/lib", want)
	if _, body, err := systest.Get(restored, "example.com/lib/@v/list"); body != "v1.2.0\n" {
		t.Errorf("list: got %q, %v; want only v1.2.0", body, err)
	}
}
