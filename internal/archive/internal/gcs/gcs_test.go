package gcs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/archive/internal/objects"
)

// handler is a transport that serves every request in the process, whatever its host.
type handler http.HandlerFunc

func (h handler) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, req)
	return w.Result(), nil
}

func open(t *testing.T, h handler) *Bucket {
	t.Helper()
	b, err := Open("modules", h)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestObjectIsAbsentOnlyIfTheListingAgrees(t *testing.T) {
	t.Setenv("STORAGE_EMULATOR_HOST", "localhost:1")
	for listing, absent := range map[string]bool{
		`{"kind":"storage#objects"}`:                             true,
		`{"kind":"storage#objects","items":[{"name":"a.zip2"}]}`: true,
		`{"kind":"storage#objects","items":[{"name":"a.zip"}]}`:  false,
		`{}`: false, `<html>`: false, "": false, // the last is a missing bucket
	} {
		b := open(t, func(w http.ResponseWriter, r *http.Request) {
			if !r.URL.Query().Has("prefix") || listing == "" {
				http.Error(w, "No such object: modules/a.zip", http.StatusNotFound)
				return
			}
			fmt.Fprint(w, listing)
		})
		_, _, getErr := b.Get(t.Context(), "a.zip")
		_, statErr := b.Stat(t.Context(), "a.zip")
		for _, err := range []error{getErr, statErr, b.Delete(t.Context(), "a.zip")} {
			if err == nil || (objects.KindOf(err) == objects.Absent) != absent {
				t.Errorf("listing %q: got %v, want absent to be %v", listing, err, absent)
			}
		}
	}
}

func TestWriteErrorsAreClassifiedByStatusAndReason(t *testing.T) {
	t.Setenv("STORAGE_EMULATOR_HOST", "localhost:1")
	for _, row := range []struct {
		status int
		reason string
		want   objects.Kind
	}{
		{412, "conditionNotMet", objects.Mismatch},
		{412, "orgPolicyConstraintFailed", objects.Other},
		{429, "rateLimitExceeded", objects.Throttled},
		{403, "userRateLimitExceeded", objects.Throttled},
		{403, "retentionPolicyNotMet", objects.Immutable},
		{404, "notFound", objects.Other},
		{408, "", objects.Transient},
		{503, "backendError", objects.Transient},
		{200, "", objects.Other},
	} {
		b := open(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(row.status)
			fmt.Fprintf(w, `{"error":{"errors":[{"reason":%q}]}}`, row.reason)
		})
		err := b.Put(t.Context(), "a", io.NewSectionReader(strings.NewReader(""), 0, 0), objects.PutOptions{})
		if err == nil || objects.KindOf(err) != row.want {
			t.Errorf("%d %s: got %v of kind %d, want kind %d", row.status, row.reason, err, objects.KindOf(err), row.want)
		}
	}
}

func TestWorkloadIdentityFederationUsesTheCurrentFiles(t *testing.T) {
	dir := t.TempDir()
	config, subject := filepath.Join(dir, "credentials.json"), filepath.Join(dir, "token")
	t.Setenv("STORAGE_EMULATOR_HOST", "")
	t.Setenv("CLOUDSDK_API_ENDPOINT_OVERRIDES_STORAGE", "https://storage.example.com/storage/v1/")
	t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", config) // also prevents requests to the metadata server
	synctest.Test(t, func(t *testing.T) {
		write := func(name, text string) {
			if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
		}
		accepted := "first"
		b := open(t, func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Host == "sts.example.com":
				fmt.Fprintf(w, `{"access_token":"for-%s","expires_in":3600}`, r.FormValue("subject_token"))
			case r.URL.String() == "https://storage.example.com/storage/v1/b/modules/o/a" && r.Header.Get("Authorization") == "Bearer for-"+accepted:
				w.WriteHeader(http.StatusNoContent)
			default:
				w.WriteHeader(http.StatusUnauthorized)
			}
		})
		if err := b.Delete(t.Context(), "a"); err == nil || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("without the credentials file: got %v", err)
		}
		write(config, fmt.Sprintf(`{"type":"external_account","audience":"pool","subject_token_type":"urn:ietf:params:oauth:token-type:jwt",`+
			`"token_url":"https://sts.example.com/token","credential_source":{"file":%q}}`, subject))
		write(subject, "first")
		if err := b.Delete(t.Context(), "a"); err != nil {
			t.Error(err)
		}
		accepted = "second"
		write(subject, accepted)
		if revoked, renewed := b.Delete(t.Context(), "a"), b.Delete(t.Context(), "a"); revoked == nil || renewed != nil {
			t.Errorf("after the token was revoked: got %v, then %v", revoked, renewed)
		}
	})
}

func TestKeyInPlaceOfItsFileNameIsRejectedWithoutBeingShown(t *testing.T) {
	t.Setenv("STORAGE_EMULATOR_HOST", "")
	for _, key := range []string{`{"private_key":"secret"}`, "secret" + strings.Repeat("ZXlK", 500)} {
		t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", key)
		if _, err := Open("modules", nil); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v", err)
		}
	}
}

func TestProjectIsNamedOnlyAfterTheBucketRequiresIt(t *testing.T) {
	t.Setenv("STORAGE_EMULATOR_HOST", "localhost:1")
	var named []string
	b := open(t, func(w http.ResponseWriter, r *http.Request) {
		if named = append(named, r.Header.Get(projectHeader)); len(named) == 1 {
			http.Error(w, `{"error":{"errors":[{"reason":"required"}]}}`, http.StatusBadRequest)
			return
		}
		w.WriteHeader(http.StatusNoContent)
	})
	b.project.Store("billed")
	if err := errors.Join(b.Delete(t.Context(), "a"), b.Delete(t.Context(), "b")); err != nil || !slices.Equal(named, []string{"", "billed", "billed"}) {
		t.Errorf("got %q, %v", named, err)
	}
}
