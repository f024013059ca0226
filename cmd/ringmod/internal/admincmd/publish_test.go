package admincmd

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func writeFiles(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		name = filepath.Join(dir, filepath.FromSlash(name))
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func dryRun(t *testing.T, dir, version string) (result *ringmodv1.PublishResponse, stderr []byte) {
	t.Helper()
	var out, errOut bytes.Buffer
	c := &Client{JSON: true, Out: &out, ErrOut: &errOut}
	if err := c.Publish(t.Context(), dir, version, PublishOptions{DryRun: true}); err != nil {
		t.Fatal(err)
	}
	result = &ringmodv1.PublishResponse{}
	if err := protojson.Unmarshal(out.Bytes(), result); err != nil {
		t.Fatal(err)
	}
	return result, errOut.Bytes()
}

func TestDryRunOfPublishReportsWhichFilesAreIncludedOrOmitted(t *testing.T) {
	t.Parallel()
	result, stderr := dryRun(t, writeFiles(t, map[string]string{
		"go.mod": "module example.com/lib\n\ngo 1.21\n\nreplace example.com/x => ../x\n", "lib.go": "package lib\n",
		"sub/go.mod": "module example.com/lib/sub\n", "vendor/modules.txt": "", "vendor/example.com/y/y.go": "package y\n",
	}), "example.com/lib@v1.0.0")
	if want := []string{"go.mod", "lib.go", "vendor/modules.txt"}; !slices.Equal(result.GetFiles(), want) ||
		len(result.GetOmitted()) != 2 || result.GetOutcome() != ringmodv1.PublishOutcome_PUBLISH_OUTCOME_DRY_RUN {
		t.Errorf("got %v, want a dry run with files %q and 2 omissions", result, want)
	}
	for _, name := range []string{"sub/go.mod", "vendor/example.com/y/y.go", "example.com/x"} {
		if !bytes.Contains(stderr, []byte(name)) {
			t.Errorf("stderr does not mention %s:\n%s", name, stderr)
		}
	}
}

func TestPublishFailsUnlessTheGatewayConfirmsTheUpload(t *testing.T) {
	t.Parallel()
	const version = "example.com/Lib@v1.0.0"
	dir := writeFiles(t, map[string]string{"go.mod": "module example.com/Lib\n"})
	local, _ := dryRun(t, dir, version)
	for name, tt := range map[string]struct {
		status int
		body   string
		ok     bool
	}{
		"created":       {201, `{"outcome": "PUBLISH_OUTCOME_CREATED", "h1": "` + local.GetH1() + `", "future": 1}`, true},
		"conflict":      {409, `{"outcome": "PUBLISH_OUTCOME_CONFLICT", "h1": "h1:x"}`, false},
		"login page":    {200, "<html>", false},
		"reverse proxy": {413, "<html>", false},
		"redirect":      {301, "", false},
		"forbidden":     {403, "no", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if _, token, _ := r.BasicAuth(); token != "secret" || r.URL.Path != "/go/-/publish/example.com/!lib/@v/v1.0.0.zip" {
					t.Errorf("got %s %s with token %q", r.Method, r.URL.Path, token)
				}
				w.Header().Set("Location", "/elsewhere")
				w.WriteHeader(tt.status)
				_, _ = io.WriteString(w, tt.body)
			}))
			defer gateway.Close()
			c := &Client{Timeout: time.Minute, Out: io.Discard, ErrOut: io.Discard}
			err := c.Publish(t.Context(), dir, version, PublishOptions{Flags: gatewayclient.Flags{Gateway: gateway.URL + "/go/", Token: "secret"}})
			if (err == nil) != tt.ok || err != nil && strings.Contains(err.Error(), "<html>") {
				t.Errorf("got %v, want success: %v", err, tt.ok)
			}
		})
	}
}
