package access_test

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/auth/oidc/oidctest"
)

func TestBlankTokenNeverMatches(t *testing.T) {
	t.Parallel()
	for _, blank := range []string{"", "\n", "\r\n", " ", `""`, `" "`} {
		l, err := access.New(access.Config{File: write(t, "ci "+hash(blank)+" * publish=*\n", 0o600)})
		if err != nil {
			t.Fatal(err)
		}
		for _, h := range []http.Header{basic(blank), basic(`'` + blank + `'`), {"Authorization": {"Bearer"}}, {"Authorization": {"Bearer " + blank}}} {
			if l.Judge(t.Context(), h, "a.test/m").Allowed || l.MayPublish(t.Context(), h, "a.test/m").Allowed {
				t.Errorf("the hash of %q accepts %q", blank, h)
			}
		}
	}
}

func TestFileWithAPlaceholderLoadsWithAWarning(t *testing.T) {
	t.Parallel()
	for _, line := range []string{
		"job " + hash("") + " *", "job ${RINGMOD_HUNTER2} *", "job 'file:/run/hunter2/token' *",
		signInLine + " web-secret=$HUNTER2" + peopleLine + "group=go", signInLine + " public-secret=<hunter2>" + peopleLine + "group=go", "block sub=$HUNTER2",
	} {
		text := "ci " + ciToken + " *\n" + line
		var log bytes.Buffer
		l, err := access.New(access.Config{File: write(t, text, 0o600), OIDC: oidc.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}})
		if err != nil || !l.Judge(t.Context(), basic(ciToken), "a.test/m").Allowed {
			t.Fatalf("%q does not load: %v", line, err)
		}
		if got := strings.ToLower(log.String()); strings.Count(got, "level=warn") != 1 || !strings.Contains(got, "line 2") || strings.Contains(got, "hunter2") {
			t.Errorf("%q: got the log %q", line, got)
		}
		if stored, err := access.Normalize([]byte(text)); err != nil || access.Intersect(stored, stored) != stored {
			t.Errorf("%q cannot be kept as a revision: %v", line, err)
		}
	}
}

func TestTokenInTheNameColumnIsNeverShown(t *testing.T) {
	t.Parallel()
	const name = "payments-release-pipeline"
	var log bytes.Buffer
	settings := oidctest.NewSettings("team " + teamToken + " *")
	l, err := access.New(access.Config{Settings: settings, OIDC: oidc.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}})
	if err != nil {
		t.Fatal(err)
	}
	swapped := ciToken + " " + name + " * admin"
	stored, _ := access.Normalize([]byte(swapped))
	settings.SetTokens(stored)
	v, warnings := l.Judge(t.Context(), basic(name), "a.test/m"), access.Warnings([]byte(swapped))
	if v.Name != ciToken || len(warnings) != 1 { // a generated name must stay the same in download records
		t.Errorf("got %+v and the warnings %q", v, warnings)
	}
	for _, text := range append(warnings, access.Redact(stored), log.String()) {
		if strings.Contains(text, ciToken) {
			t.Errorf("%q shows the token", text)
		}
	}
}

func TestGatewayWarnsOnceThatPrivateModulesNeedNoToken(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		settings := oidctest.NewSettings("anyone - *,!git.example.com")
		l, err := access.New(access.Config{
			Settings: settings, OIDC: oidc.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))},
			Private: func(context.Context) (string, error) { return "git.example.com", nil },
		})
		if err != nil {
			t.Fatal(err)
		}
		go l.Run(t.Context())
		for i, text := range []string{"anyone - *,!git.example.com", "anyone - *", "ci " + hash(ciToken) + " *\nanyone - *"} {
			want := i / 2 // a file without tokens says what its author means
			settings.SetTokens(text)
			time.Sleep(time.Minute)
			synctest.Wait()
			if got := strings.Count(log.String(), "level=WARN"); got != want {
				t.Errorf("%s: got the log %q", text, &log)
			}
		}
	})
}
