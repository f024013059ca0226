package archive_test

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/archive/archivetest"
)

// acceptOnlyKey makes the server reject every access key except key, with ExpiredToken.
func acceptOnlyKey(t *testing.T, key string) {
	t.Helper()
	t.Cleanup(func() { server.Trouble(nil) })
	server.Trouble(func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
		return !strings.Contains(r.Header.Get("Authorization"), "Credential="+key+"/") &&
			archivetest.RefuseWith(http.StatusBadRequest, "ExpiredToken")(s, w, r)
	})
}

func writeFile(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// Service account tokens are exchanged for credentials at a self-hosted store's own endpoint,
// unless AWS_ENDPOINT_URL_STS is set.
func TestServiceAccountTokenIsExchangedAtTheStoreOrTheSTSEndpoint(t *testing.T) {
	token := filepath.Join(t.TempDir(), "token")
	writeFile(t, token, "who I am")
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", token)
	t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/ringmod")
	refused := false
	exchange := func(w http.ResponseWriter, r *http.Request) {
		if refused || r.FormValue("WebIdentityToken") != "who I am" {
			archivetest.RefuseWith(http.StatusForbidden, "AccessDenied")(nil, w, r)
			return
		}
		fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>role</AccessKeyId>`+
			`<SecretAccessKey>secret</SecretAccessKey><Expiration>%s</Expiration></Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`,
			time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
	}
	other := httptest.NewServer(http.HandlerFunc(exchange))
	defer other.Close()
	for _, endpoint := range []string{"", other.URL} {
		t.Setenv("AWS_ENDPOINT_URL_STS", endpoint)
		acceptOnlyKey(t, "role")
		if endpoint == "" {
			server.Trouble(func(_ *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
				if r.Method == http.MethodPost {
					exchange(w, r)
				}
				return r.Method == http.MethodPost
			})
		}
		if _, err := open(t, bucketURL()).Open(t.Context(), "absent"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("AWS_ENDPOINT_URL_STS=%s: got %v, want fs.ErrNotExist", endpoint, err)
		}
	}
	refused = true
	if _, err := open(t, bucketURL()).Open(t.Context(), "absent"); err == nil || !strings.Contains(err.Error(), "AWS_WEB_IDENTITY_TOKEN_FILE: AccessDenied") {
		t.Errorf("got %v, want the error from the token exchange", err)
	}
}

func TestProfileWithoutCredentialsIsNamedInTheError(t *testing.T) {
	file := filepath.Join(t.TempDir(), "config")
	writeFile(t, file, "[profile role]\nrole_arn = arn:aws:iam::123456789012:role/ringmod\nsource_profile = default\n")
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	t.Setenv("AWS_CONFIG_FILE", file)
	for profile, want := range map[string]string{"typo": `"typo"`, "role": "role/ringmod"} {
		t.Setenv("AWS_PROFILE", profile)
		if _, err := open(t, bucketURL()).Open(t.Context(), "absent"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("profile %s: got %v, want %s in it", profile, err, want)
		}
	}
}

// useConfig writes text to a file, makes that file the only AWS configuration, and returns its
// path.
func useConfig(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "config")
	writeFile(t, file, text)
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	t.Setenv("AWS_PROFILE", "")
	t.Setenv("AWS_CONFIG_FILE", file)
	return file
}

func TestRoleOfAnAWSProfileIsAssumedOnceForSeveralRequests(t *testing.T) {
	var calls atomic.Int32
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		calls.Add(1)
		if !strings.Contains(r.Header.Get("Authorization"), "Credential=base/") {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		fmt.Fprint(w, `<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>role</AccessKeyId><SecretAccessKey>s</SecretAccessKey>`+
			`<SessionToken>t</SessionToken><Expiration>2199-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>`)
	}))
	defer sts.Close()
	t.Setenv("AWS_ENDPOINT_URL_STS", sts.URL)
	useConfig(t, "[default]\nrole_arn = arn:aws:iam::123456789012:role/ringmod\nsource_profile = base\n"+
		"[profile base]\naws_access_key_id = base\naws_secret_access_key = s\n")
	acceptOnlyKey(t, "role")
	s := open(t, bucketURL())
	for range 3 {
		if _, err := s.Open(t.Context(), "absent"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("got %v, want fs.ErrNotExist", err)
		}
	}
	if calls.Load() != 1 {
		t.Errorf("got %d STS requests, want 1", calls.Load())
	}
}

func TestCredentialProcessNeedsNoShellAndLeaksNoSecret(t *testing.T) { //nolint:paralleltest // it sets environment variables
	shell, err := exec.LookPath("sh")
	if err != nil {
		t.Fatal(err)
	}
	script := filepath.Join(t.TempDir(), "credentials")
	useConfig(t, "[default]\ncredential_process = "+script+"\n")
	acceptOnlyKey(t, "process")
	for _, path := range []string{os.Getenv("PATH"), t.TempDir()} { // with and without a shell
		t.Setenv("PATH", path)
		for end, valid := range map[string]bool{"}": true, "": false} {
			output := `{"Version":1,"AccessKeyId":"process","SecretAccessKey":"hunter2"` + end
			if err := os.WriteFile(script, []byte("#!"+shell+"\necho '"+output+"'\n"), 0o700); err != nil {
				t.Fatal(err)
			}
			_, err := open(t, bucketURL()).Open(t.Context(), "absent")
			if err == nil || errors.Is(err, fs.ErrNotExist) != valid || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("valid output %v: got %v", valid, err)
			}
		}
	}
}

func TestRotatedProfileKeysNeedNoRestart(t *testing.T) { //nolint:paralleltest // it sets the environment
	file := useConfig(t, "")
	s := open(t, bucketURL())
	for _, key := range []string{"old", "new"} {
		writeFile(t, file, "[default]\naws_secret_access_key = s\naws_access_key_id = "+key+"\n")
		acceptOnlyKey(t, key)
		if _, err := s.Open(t.Context(), "absent"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("key %s: got %v, want fs.ErrNotExist", key, err)
		}
	}
}

func TestNamedProfileWithoutCredentialsDoesNotFallBackToTheContainerRole(t *testing.T) {
	role := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"AccessKeyId":"container","SecretAccessKey":"s","Expiration":"2199-01-01T00:00:00Z"}`)
	}))
	defer role.Close()
	useConfig(t, "[default]\nregion = us-east-1\n[profile empty]\nregion = us-east-1\n")
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", role.URL)
	acceptOnlyKey(t, "container")
	for profile, usesRole := range map[string]bool{"": true, "empty": false, "typo": false} {
		t.Setenv("AWS_PROFILE", profile)
		if _, err := open(t, bucketURL()).Open(t.Context(), "absent"); errors.Is(err, fs.ErrNotExist) != usesRole {
			t.Errorf("profile %q: got %v", profile, err)
		}
	}
}
