package proxyclient

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/httpclient"
)

// TestMain lets the test binary act as a GOAUTH command, which appends a byte to a file per run.
func TestMain(m *testing.M) {
	if len(os.Args) < 3 || os.Args[1] != "goauth" {
		os.Exit(m.Run())
	}
	runs, _ := os.ReadFile(os.Args[2])
	_ = os.WriteFile(os.Args[2], append(runs, '.'), 0o600)
	token := "expired"
	if response, _ := io.ReadAll(os.Stdin); len(os.Args) == 4 && strings.HasSuffix(os.Args[3], zipName) && strings.Contains(string(response), " 401 ") {
		token = "renewed"
	}
	fmt.Printf("https://other.test\nhttps://proxy.test/go/\n\nX-Token: %s\n\n", token)
}

func authCommand(t *testing.T) (command string, runs func() int) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "run count")
	return `"` + self + `" goauth '` + file + `'`, func() int {
		data, _ := os.ReadFile(file)
		return len(data)
	}
}

func TestCredentialsGoWhereTheGoCommandSendsThem(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "netrc")
	if err := os.WriteFile(file, []byte("machine proxy.test login u password first\nmachine proxy.test login u password second\nmachine https://proxy.test/team/ login u password path\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	command, _ := authCommand(t)
	for _, tc := range []struct{ proxy, goauth, want string }{
		{"https://proxy.test/go", "netrc", "first"},
		{"https://u:inline@mirror.test", "netrc", "inline"},
		{"http://proxy.test/go", "netrc;" + command, ""},
		{"https://proxy.test:8443", "netrc", ""},
		{"https://proxy.test.evil.test", "netrc", ""},
		{"https://proxy.test", "off", ""},
		{"https://proxy.test/team", "netrc", "path"},
		{"https://u:inline@proxy.test", "netrc", "inline"},
		{"https://proxy.test/go", "netrc; " + command, "expired"},
		{"https://proxy.test/gopher", "no-such-command; netrc; " + command, "first"},
	} {
		n := &network{handler: func(w http.ResponseWriter, r *http.Request) {
			_, password, _ := r.BasicAuth()
			fmt.Fprint(w, password+r.Header.Get("X-Token"))
		}}
		if got, err := get(t.Context(), New(Config{GOPROXY: tc.proxy, GOAUTH: tc.goauth, Netrc: file, Transport: n})); got != tc.want || err != nil {
			t.Errorf("%+v: sent %q, %v", tc, got, err)
		}
	}
}

func TestRelativeCommandAndNetrcAreFoundInTheProjectDirectory(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "netrc"), []byte("machine proxy.test login u password secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	n := &network{handler: func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		fmt.Fprint(w, password)
	}}
	got, err := get(t.Context(), New(Config{GOPROXY: "https://proxy.test", GOAUTH: `netrc; "` + self + `" goauth runs`, Netrc: "netrc", Dir: dir, Transport: n}))
	if _, statErr := os.Stat(filepath.Join(dir, "runs")); got != "secret" || err != nil || statErr != nil {
		t.Errorf("got %q, %v, %v", got, err, statErr)
	}
}

func TestRejectedCredentialsAreRenewedOnce(t *testing.T) {
	t.Parallel()
	for accepted, wantRuns := range map[string]int{"renewed": 2, "nothing": 3} {
		command, runs := authCommand(t)
		c := New(Config{GOPROXY: "https://proxy.test/go", GOAUTH: command, Transport: &network{handler: func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("X-Token") != accepted {
				w.WriteHeader(http.StatusUnauthorized)
			}
		}}})
		for range 5 {
			if _, err := get(t.Context(), c); (err == nil) != (accepted == "renewed") {
				t.Errorf("a proxy that accepts %s: got %v", accepted, err)
			}
		}
		if runs() != wantRuns {
			t.Errorf("a proxy that accepts %s: the command ran %d times, want %d", accepted, runs(), wantRuns)
		}
	}
}

func TestGitCredentialHelperIsAskedAfterARejection(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil && (runtime.GOOS == "windows" || os.Getenv("CI") != "true") {
		t.Skip("needs git, which Wine lacks")
	}
	dir := t.TempDir()
	config := filepath.Join(dir, "config")
	if err := os.WriteFile(config, []byte("[credential]\nhelper = \"!f() { echo username=u; echo password=secret; }; f\"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("GIT_CONFIG_GLOBAL", config)
	t.Setenv("GIT_CONFIG_NOSYSTEM", "1")
	n := &network{handler: func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "secret" {
			w.WriteHeader(http.StatusNotFound)
		}
	}}
	if _, err := get(t.Context(), New(Config{GOPROXY: "https://proxy.test/go", GOAUTH: "git " + dir, Transport: n})); err != nil || len(n.requests) != 2 {
		t.Errorf("got %v after %d requests", err, len(n.requests))
	}
}

func TestRedirectsLeakNoCredentials(t *testing.T) {
	t.Parallel()
	command, _ := authCommand(t)
	for _, tc := range []struct {
		to, want string
		err      error
	}{
		{to: "https://proxy.test/blob", want: "expired"},
		{to: "https://bucket.proxy.test/blob"},
		{to: "http://proxy.test/blob", err: httpclient.ErrRedirect},
		{to: "https://proxy.test/loop", err: httpclient.ErrRedirect},
	} {
		n := &network{handler: func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/blob" {
				http.Redirect(w, r, tc.to, http.StatusFound)
				return
			}
			fmt.Fprint(w, r.Header.Get("X-Token"))
		}}
		if got, err := get(t.Context(), New(Config{GOPROXY: "https://proxy.test/go", GOAUTH: command, Transport: n})); got != tc.want || !errors.Is(err, tc.err) {
			t.Errorf("%+v: sent %q, %v", tc, got, err)
		}
	}
}
