package proxy

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func awaitHealthCode(t *testing.T, p *harness.Process, code string, want bool) {
	t.Helper()
	systest.Eventually(t, fmt.Sprint(code, " to be ", want), func() bool {
		status, err := ringmodv1.NewAdminServiceClient(p.Conn()).Status(t.Context(), &ringmodv1.StatusRequest{})
		return err == nil && want == slices.ContainsFunc(status.GetHealth().GetReasons(), func(r *ringmodv1.HealthReason) bool { return r.GetCode() == code })
	})
}

func wantResponse(t *testing.T, p *harness.Process, name string, want int) (body string) {
	t.Helper()
	status, body, err := systest.Get(p, name)
	if err != nil || status != want {
		t.Fatalf("%s: got status %d, %.300q, %v, want %d", name, status, body, err, want)
	}
	return body
}

func paddedModule(size int64) upstreamtest.Module {
	return upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Pad: size, Files: map[string]string{"go.mod": "module example.com/m\n\ngo 1.22\n"}}
}

func TestRetryAfterAWrongZipGetsTheNextMirrorOrTheReason(t *testing.T) {
	t.Parallel()
	for separator, want := range map[string]int{"|": http.StatusOK, ",": http.StatusBadGateway} {
		good, bad := upstreamtest.New(t, paddedModule(2<<20)), upstreamtest.New(t, paddedModule(3<<20))
		p := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", bad.URL+separator+good.URL, "--sumdb", good.SumdbKey()+" "+good.SumdbURL())
		_, _, _ = systest.Get(p, versionBase+".zip") // this response may have begun before the verification
		if body := wantResponse(t, p, versionBase+".zip", want); want != http.StatusOK && !strings.Contains(body, strings.TrimPrefix(bad.URL, "http://")) {
			t.Errorf("%q does not name the mirror", body)
		}
		awaitHealthCode(t, p, "wrong-content", true)
	}
}

func TestEmptyZipDoesNotBecomeTheContentOfAVersion(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, paddedModule(0))
	fake.Fault(".zip", upstreamtest.Fault{Times: 1, Corrupt: func([]byte) []byte { return append([]byte("PK\x05\x06"), make([]byte, 18)...) }})
	p := systest.ServeUnverified(t, fake)
	wantResponse(t, p, versionBase+".zip", http.StatusBadGateway)
	awaitHealthCode(t, p, "wrong-content", true)
	wantResponse(t, p, versionBase+".zip", http.StatusOK)
	awaitHealthCode(t, p, "wrong-content", false)
}

func TestLateChecksumRecordIsAwaited(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, paddedModule(0))
	fake.Fault("/lookup/example.com/m@v1.0.0", upstreamtest.Fault{Times: 3, Status: http.StatusNotFound})
	wantResponse(t, systest.ServeVerifying(t, fake, t.TempDir()), versionBase+".mod", http.StatusOK)
}

func TestStatusReportsAProxyWhoseResponsesAreOfNoUse(t *testing.T) {
	t.Parallel()
	for status, code := range map[int]string{
		http.StatusUnauthorized: "credentials-rejected", http.StatusForbidden: "credentials-rejected",
		http.StatusNotFound: "upstream-empty", http.StatusInternalServerError: "upstream-down",
	} {
		t.Run(strconv.Itoa(status), func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t, paddedModule(0))
			p := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", strings.Replace(fake.URL, "//", "//user:password@", 1), "--sumdb", "off")
			wantResponse(t, p, "example.com/m/@v/list", http.StatusOK)
			fake.Fault("", upstreamtest.Fault{Status: status})
			p.Command(t.Context(), "refresh", "example.com/m")
			for _, name := range []string{"m/@v/list", "a/@v/v1.0.0.mod", "b/@v/v1.0.0.mod"} {
				_, _, _ = systest.Get(p, "example.com/"+name)
			}
			awaitHealthCode(t, p, code, true)
			p.Command(t.Context(), "refresh", "example.com/m")
			wantResponse(t, p, "example.com/m/@v/list", http.StatusOK)
			fake.Heal()
			wantResponse(t, p, versionBase+".mod", http.StatusOK)
			awaitHealthCode(t, p, code, false)
		})
	}
}

func TestMissingModulesDoNotLeaveAWorkingProxyReported(t *testing.T) {
	t.Parallel()
	p := systest.ServeUnverified(t, upstreamtest.New(t, paddedModule(0)))
	wantResponse(t, p, versionBase+".mod", http.StatusOK)
	for _, name := range []string{"a", "b", "c"} {
		wantResponse(t, p, "example.com/"+name+"/@v/v1.0.0.mod", http.StatusNotFound)
	}
	awaitHealthCode(t, p, "upstream-empty", false)
}

func TestTyposAfterARestartDoNotMakeAProxyReported(t *testing.T) {
	t.Parallel()
	fake, dir := upstreamtest.New(t, paddedModule(0)), t.TempDir()
	p := systest.ServeVerifying(t, fake, dir)
	wantResponse(t, p, versionBase+".mod", http.StatusOK)
	p.Stop()
	p = systest.ServeVerifying(t, fake, dir)
	for _, name := range []string{"a", "b", "c"} {
		wantResponse(t, p, "example.com/"+name+"/@v/list", http.StatusNotFound)
	}
	awaitHealthCode(t, p, "upstream-empty", false)
}

func TestWebPageInPlaceOfAZipIsReported(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, paddedModule(0))
	fake.Fault(".zip", upstreamtest.Fault{Body: "<html>Sign in</html>"})
	p := systest.ServeUnverified(t, fake)
	wantResponse(t, p, versionBase+".zip", http.StatusBadGateway)
	wantResponse(t, p, versionBase+".mod", http.StatusOK)
	awaitHealthCode(t, p, "wrong-content", true)
}
