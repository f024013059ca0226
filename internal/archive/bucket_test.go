package archive_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/archive/archivetest"
)

type fault = func(*archivetest.Server, http.ResponseWriter, *http.Request) bool

// serverWith starts a server that archive.Open uses for the rest of the test.
func serverWith(t *testing.T, f fault) *archivetest.Server {
	t.Helper()
	s := archivetest.NewServer(t)
	s.Fault = f
	t.Setenv("AWS_ENDPOINT_URL", s.URL)
	return s
}

func onPut(f fault) fault {
	return func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
		return r.Method == http.MethodPut && f(s, w, r)
	}
}

func respondWith(status int, contentType, body string) fault {
	return func(_ *archivetest.Server, w http.ResponseWriter, _ *http.Request) bool {
		w.Header().Set("Content-Type", contentType)
		w.WriteHeader(status)
		fmt.Fprint(w, body)
		return true
	}
}

func setFile(ctx context.Context, s archive.Store, text string) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	return s.Update(ctx, "file", func([]byte) []byte { return []byte(text) })
}

func wantFile(t *testing.T, s archive.Store, want string) {
	t.Helper()
	if got, err := archive.Read(t.Context(), s, "file", 100); err != nil || string(got) != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}

func listError(ctx context.Context, s archive.Store) (err error) {
	for _, err = range s.List(ctx, "", "") {
		if err != nil {
			break
		}
	}
	return err
}

func TestBucketWorksWithServersThatImitateQuirksOfRealStores(t *testing.T) { //nolint:paralleltest // it sets the environment
	for name, f := range map[string]fault{
		"unquoted If-Match": archivetest.RejectQuotedETags,
		"Object Lock":       archivetest.RequireChecksum,
		"other region":      archivetest.InRegion("eu-west-1"),
		"rate limit":        archivetest.OneWritePerSecond(),
		"no If-Match": func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
			return r.Header.Get("If-Match") != "" && archivetest.Refuse(http.StatusPreconditionFailed)(s, w, r)
		},
	} {
		t.Run(name, func(t *testing.T) {
			serverWith(t, f)
			s := open(t, "s3://modules")
			if err := errors.Join(listError(t.Context(), s), archive.TryCreate(t.Context(), s), setFile(t.Context(), s, "1"), setFile(t.Context(), s, "2")); err != nil {
				t.Error(err)
			}
			wantFile(t, s, "2")
		})
	}
}

func TestUpdateWithUnquotedETagIsStillConditional(t *testing.T) { //nolint:paralleltest // it sets the environment
	serverWith(t, archivetest.RejectQuotedETags)
	s, other := open(t, "s3://modules"), open(t, "s3://modules")
	err := errors.Join(setFile(t.Context(), s, "1"), setFile(t.Context(), s, "2"), s.Update(t.Context(), "file", func(old []byte) []byte {
		if string(old) == "2" {
			if err := setFile(t.Context(), other, "3"); err != nil {
				t.Error(err)
			}
		}
		return []byte(string(old[:1]) + "+")
	}))
	if err != nil {
		t.Error(err)
	}
	wantFile(t, s, "3+")
}

func TestProbeDoesNotMistakeServerErrorsForWorkingConditionalWrites(t *testing.T) { //nolint:paralleltest // it sets the environment
	for _, status := range []int{http.StatusForbidden, http.StatusInternalServerError, http.StatusServiceUnavailable} {
		var puts atomic.Int32
		serverWith(t, onPut(func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
			return puts.Add(1) > 1 && archivetest.Refuse(status)(s, w, r)
		})).Overwrites = true
		if err := archive.TryCreate(t.Context(), open(t, "s3://modules")); err == nil || errors.Is(err, archive.ErrOverwrites) {
			t.Errorf("status %d: got %v, want an error other than ErrOverwrites", status, err)
		}
	}
	serverWith(t, archivetest.OneWritePerSecond()).Overwrites = true
	if err := archive.TryCreate(t.Context(), open(t, "s3://modules")); !errors.Is(err, archive.ErrOverwrites) {
		t.Errorf("rate limit: got %v, want ErrOverwrites", err)
	}
}

func TestCreateDoesNotOverwriteEvenIfTheStoreIgnoresIfNoneMatch(t *testing.T) { //nolint:paralleltest // it sets the environment
	server := serverWith(t, nil)
	server.Overwrites = true
	unprobed, probed := open(t, "s3://modules"), open(t, "s3://modules")
	if err := errors.Join(setFile(t.Context(), probed, "first"), archive.TryCreate(t.Context(), probed)); !errors.Is(err, archive.ErrOverwrites) {
		t.Fatal(err)
	}
	if existing, err := unprobed.Create(t.Context(), "file", archive.Bytes([]byte("second"))); existing == nil {
		t.Errorf("before the probe: got %v, want the existing file", err)
	}
	server.Trouble(func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
		return r.Method != http.MethodPut && archivetest.Refuse(http.StatusServiceUnavailable)(s, w, r)
	})
	if _, err := probed.Create(t.Context(), "file", archive.Bytes([]byte("third"))); err == nil {
		t.Error("Create succeeded while reads fail")
	}
	server.Trouble(nil)
	wantFile(t, probed, "first")
}

func TestCreateRetriesTransientErrors(t *testing.T) { //nolint:paralleltest // it sets the environment
	var puts atomic.Int32
	serverWith(t, onPut(func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
		return puts.Add(1) == 1 && archivetest.RefuseWith(http.StatusServiceUnavailable, "SlowDown")(s, w, r)
	}))
	s := open(t, "s3://modules")
	if existing, err := s.Create(t.Context(), "file", archive.Bytes([]byte("1"))); existing != nil || err != nil {
		t.Errorf("got %v, %v, want a success", existing, err)
	}
	wantFile(t, s, "1")
}

func TestProbeResultIsStableWhenDeletesAreDenied(t *testing.T) { //nolint:paralleltest // it sets the environment
	for _, row := range []struct {
		fault       fault
		checksEarly bool
		want        error
		left        int
	}{
		{archivetest.DenyDeletes, false, nil, 1},
		{archivetest.DenyDeletes, true, archive.ErrOverwrites, 1},
		{archivetest.RetainObjects, false, nil, 3},
	} {
		server := serverWith(t, row.fault)
		server.Hasty = row.checksEarly
		for restart := range 5 {
			if err := archive.TryCreate(t.Context(), open(t, "s3://modules")); !errors.Is(err, row.want) {
				t.Errorf("start %d: got %v, want %v", restart, err, row.want)
			}
		}
		if left := server.Files(); len(left) != row.left {
			t.Errorf("the probes left %v, want %d objects", left, row.left)
		}
	}
}

func TestErrorsOtherThanNoSuchKeyAreNotTreatedAsAbsence(t *testing.T) { //nolint:paralleltest // it sets the environment
	for name, f := range map[string]fault{
		"error page":     respondWith(http.StatusNotFound, "text/html", "<html><body>Not Found</body></html>"),
		"empty 404":      respondWith(http.StatusNotFound, "text/plain", ""),
		"login page":     respondWith(http.StatusOK, "text/html", "<html><body>Sign in</body></html>"),
		"missing bucket": archivetest.RefuseWith(http.StatusNotFound, "NoSuchBucket"),
		"other code":     archivetest.RefuseWith(http.StatusNotFound, "NoSuchAccessPoint"),
	} {
		serverWith(t, f)
		s := open(t, "s3://modules")
		_, openErr := s.Open(t.Context(), "file")
		_, createErr := s.Create(t.Context(), "file", archive.Bytes(nil))
		for op, err := range map[string]error{
			"open": openErr, "create": createErr, "update": setFile(t.Context(), s, "1"), "remove": s.Remove(t.Context(), "file"),
			"list": listError(t.Context(), s), "probe": archive.TryCreate(t.Context(), s),
		} {
			if err == nil || errors.Is(err, fs.ErrNotExist) || errors.Is(err, archive.ErrOverwrites) {
				t.Errorf("%s, %s: got %v, want a failure", name, op, err)
			}
		}
	}
}

func TestListFailsIfItsContextIsCanceled(t *testing.T) { //nolint:paralleltest // it sets the environment
	serverWith(t, nil)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := listError(ctx, open(t, "s3://modules")); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
}

func TestWritesSendTheConfiguredEncryptionHeaders(t *testing.T) { //nolint:paralleltest // it sets the environment
	for _, row := range []struct{ mode, keyID, header string }{
		{"sse-s3", "", "AES256"}, {"sse-kms", "", "aws:kms"}, {"aws:kms", "alias/modules", "aws:kms"},
	} {
		serverWith(t, archivetest.RequireEncryption(row.header, row.keyID))
		if err := setFile(t.Context(), open(t, "s3://modules"), "1"); err == nil || !strings.Contains(err.Error(), "--archive-encryption") {
			t.Errorf("without the setting: got %v, want its name", err)
		}
		s, err := archive.Open(archive.Config{URL: "s3://modules", Encryption: row.mode, KMSKeyID: row.keyID})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(archive.TryCreate(t.Context(), s), setFile(t.Context(), s, "1")); err != nil {
			t.Errorf("%v: %v", row, err)
		}
	}
}

func TestProbeDoesNotReportOverwritesIfEncryptionIsUnsupported(t *testing.T) { //nolint:paralleltest // it sets the environment
	serverWith(t, onPut(archivetest.Refuse(http.StatusNotImplemented)))
	s, err := archive.Open(archive.Config{URL: "s3://modules", Encryption: "sse-s3"})
	if err != nil {
		t.Fatal(err)
	}
	if err := archive.TryCreate(t.Context(), s); err == nil || errors.Is(err, archive.ErrOverwrites) {
		t.Errorf("got %v, want an error other than ErrOverwrites", err)
	}
}

func TestInvalidEncryptionSettingsAreRejected(t *testing.T) {
	t.Parallel()
	for _, cfg := range []archive.Config{
		{URL: "s3://modules", Encryption: "yes"},
		{URL: "s3://modules", KMSKeyID: "key"},
		{URL: "s3://modules", Encryption: "sse-s3", KMSKeyID: "key"},
		{URL: "s3://modules", Encryption: "sse-kms", KMSKeyID: "key\n"},
		{URL: "file:///mnt/archive", Encryption: "sse-s3"},
	} {
		if _, err := archive.Open(cfg); err == nil {
			t.Errorf("%+v was accepted", cfg)
		}
	}
}

func TestObjectWithoutALengthAndEndlessListingAreErrors(t *testing.T) { //nolint:paralleltest // it sets the environment
	serverWith(t, func(_ *archivetest.Server, w http.ResponseWriter, _ *http.Request) bool {
		w.Header().Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT")
		w.Header().Set("Content-Type", "application/xml")
		_ = http.NewResponseController(w).Flush() // so that the response is chunked
		_, _ = io.WriteString(w, `<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>`+
			`<Contents><Key>a</Key></Contents><Contents><Key>b</Key></Contents></ListBucketResult>`)
		return true
	})
	s := open(t, "s3://modules")
	if file, err := s.Open(t.Context(), "a"); err == nil {
		t.Errorf("got a file of %d bytes", file.Size)
	}
	var err error
	n := 0
	for _, err = range s.List(t.Context(), "", "") {
		if n++; n > 100 {
			break
		}
	}
	if err == nil {
		t.Errorf("the listing has not failed after %d names", n)
	}
}
