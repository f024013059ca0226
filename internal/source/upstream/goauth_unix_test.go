//go:build unix

package upstream_test

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
)

func TestGOAUTHCommandSuppliesCredentialsAndRevealsNone(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		script string
		denial int
		reason cacheapi.Reason
		text   string
	}{
		"first invocation":  {script: `grant secret-good`},
		"second invocation": {script: `read -r _ status _; [ "$2 $status" = "$base/` + mod + ` 401" ] && grant secret-good`},
		"rejected":          {script: `grant secret-bad`, reason: cacheapi.Denied, text: "using the credentials from --upstream-auth"},
		"no output":         {reason: cacheapi.Denied, text: "--upstream-auth printed no credentials"},
		"failure":           {script: `echo secret; echo secret >&2; exit 3`, denial: 404, reason: cacheapi.Broken, text: "command sh failed: exit status 3"},
		"bare token":        {script: `echo secret`, reason: cacheapi.Broken, text: "go help goauth"},
		"endless output":    {script: `yes secret`, reason: cacheapi.Broken, text: "size limit"},
	} {
		t.Run(name, func(t *testing.T) {
			files := upstreamtest.NewUnstarted(t, mods...)
			srv := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if got := r.Header.Get("Authorization"); got != "Bearer secret-good" {
					http.Error(w, "invalid: "+got, cmp.Or(test.denial, http.StatusUnauthorized))
					return
				}
				files.ServeHTTP(w, r)
			}))
			defer srv.Close()
			file := filepath.Join(t.TempDir(), "my helper")
			script := "base=" + srv.URL + `; grant() { printf '%s\n\nAuthorization: Bearer %s\n\n' $base $1; }; ` + test.script
			if err := os.WriteFile(file, []byte(script), 0o600); err != nil {
				t.Fatal(err)
			}
			var log syncBuffer
			_, err := read(t, client(t, upstream.Config{
				List: srv.URL, GOAUTH: "sh '" + file + "' secret; netrc",
				TLS: srv.Client().Transport.(*http.Transport).TLSClientConfig, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			}), mod)
			if test.text != "" {
				checkError(t, err, test.reason, test.text)
			} else if err != nil {
				t.Error(err)
			}
			if got := cacheapi.Details(err).PartlyAbsent; got != (test.denial == http.StatusNotFound) {
				t.Errorf("PartlyAbsent is %v", got)
			}
			if text := fmt.Sprint(err, log.String()); strings.Contains(text, "secret") {
				t.Errorf("a secret appears in %s", text)
			}
		})
	}
}
