package archive_test

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/archive/archivetest"
	"github.com/ringmod/ringmod/internal/testing/suite"
)

var server *archivetest.Server

// TestMain points the AWS environment variables at a test server, so that the tests never use the
// machine's AWS files or role.
func TestMain(m *testing.M) {
	server = archivetest.Start()
	for _, kv := range server.Environ() {
		name, value, _ := strings.Cut(kv, "=")
		os.Setenv(name, value) //nolint:errcheck // the names are valid
	}
	code := m.Run()
	server.Close()
	os.Exit(code)
}

func open(t *testing.T, url string) archive.Store {
	t.Helper()
	s, err := archive.Open(archive.Config{URL: url})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

var buckets atomic.Int32

// bucketURL returns the URL of a new, empty prefix in the test server's bucket.
func bucketURL() string {
	return "s3://modules/prefix-" + strings.Repeat("x", int(buckets.Add(1)))
}

func TestBucketPassesStoreConformanceSuite(t *testing.T) {
	t.Parallel()
	archivetest.Run(t, func(t *testing.T) archive.Store { t.Helper(); return open(t, bucketURL()) })
}

func TestVersityGatewayPassesStoreConformanceSuite(t *testing.T) { //nolint:paralleltest // it sets the environment
	if suite.Short() {
		t.Skip("needs versitygw; run by make test-long")
	}
	gateway := archivetest.NewReal(t)
	for _, kv := range gateway.Environ(gateway.URL) {
		name, value, _ := strings.Cut(kv, "=")
		t.Setenv(name, value)
	}
	archivetest.Run(t, func(t *testing.T) archive.Store { t.Helper(); return open(t, bucketURL()) })
}

func TestDirectoryPassesStoreConformanceSuite(t *testing.T) {
	t.Parallel()
	archivetest.Run(t, func(t *testing.T) archive.Store { t.Helper(); return open(t, "file://"+t.TempDir()) })
}

func TestCreateRecognizesItsOwnWriteAfterALostResponse(t *testing.T) { //nolint:paralleltest // it sets the shared server's fault
	defer server.Trouble(nil)
	lost := 0
	server.Trouble(func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodPut {
			return false
		}
		lost++
		s.Apply(discardWriter{http.Header{}}, r)
		w.WriteHeader(http.StatusGatewayTimeout)
		return true
	})
	s := open(t, bucketURL())
	existing, err := s.Create(t.Context(), "example.com/m/@v/v1.0.0.zip", archive.Bytes([]byte("first")))
	if err != nil || existing != nil || lost == 0 {
		t.Errorf("got %v, %v after %d lost responses, want success", existing, err, lost)
	}
	existing, err = s.Create(t.Context(), "example.com/m/@v/v1.0.0.zip", archive.Bytes([]byte("second")))
	if err != nil || existing == nil {
		t.Errorf("got %v, %v for the second writer, want the first one's file", existing, err)
	}
}

type discardWriter struct{ header http.Header }

func (d discardWriter) Header() http.Header       { return d.header }
func (discardWriter) Write(p []byte) (int, error) { return len(p), nil }
func (discardWriter) WriteHeader(int)             {}

func TestProbeDetectsStoresWithoutConditionalWrites(t *testing.T) { //nolint:paralleltest // it sets the environment
	for name, set := range map[string]func(*archivetest.Server){
		"ignores":      func(s *archivetest.Server) { s.Overwrites = true },
		"refuses":      func(s *archivetest.Server) { s.Refuses = true },
		"checks early": func(s *archivetest.Server) { s.Hasty = true },
	} {
		srv := archivetest.NewServer(t)
		set(srv)
		t.Setenv("AWS_ENDPOINT_URL", srv.URL)
		s := open(t, "s3://modules")
		if err := archive.TryCreate(t.Context(), s); !errors.Is(err, archive.ErrOverwrites) {
			t.Errorf("%s: got %v, want ErrOverwrites", name, err)
		}
		if left := srv.Files(); len(left) > 0 {
			t.Errorf("the probe left %v", left)
		}
		var adding sync.WaitGroup // even without conditional writes, the store must work as an archive
		for _, version := range []string{"v1.0.0", "v1.1.0", "v1.2.0", "v1.3.0", "v1.4.0"} {
			adding.Go(func() { addVersions(t, s, version) })
		}
		adding.Wait()
		wantLists(t, s, "v1.0.0 v1.1.0 v1.2.0 v1.3.0 v1.4.0", "v1.4.0")
		if existing, err := s.Create(t.Context(), "example.com/!lib/@v/v1.0.0.info", archive.Bytes([]byte("x"))); existing == nil || err != nil {
			t.Errorf("%s: got %v, %v for an existing file, want it kept", name, existing, err)
		}
	}
}

func TestMissingDirectoryIsAFailureNotAnAbsentFile(t *testing.T) {
	t.Parallel()
	root := filepath.Join(t.TempDir(), "not mounted")
	s := open(t, "file://"+root)
	_, openErr := s.Open(t.Context(), "example.com/m/@v/list")
	_, createErr := s.Create(t.Context(), "example.com/m/@v/list", archive.Bytes(nil))
	for _, err := range []error{openErr, createErr} {
		if err == nil || errors.Is(err, os.ErrNotExist) {
			t.Errorf("got %v, want an error other than ErrNotExist", err)
		}
	}
	if _, err := os.Stat(root); err == nil {
		t.Error("the archive directory was created, although it may be an unmounted volume")
	}
}

func TestOpenRejectsInvalidURLsWithAdvice(t *testing.T) {
	t.Parallel()
	for url, want := range map[string]string{
		"s3://bucket": "", "s3://bucket/a/b/": "", "file:///mnt/archive": "",
		"": "s3://BUCKET/PREFIX", "/mnt/archive": "file:///mnt/archive", "file://relative/path": "s3://BUCKET/PREFIX", "s3:///prefix": "s3://BUCKET/PREFIX",
		"https://bucket.example.com": "s3://BUCKET/PREFIX", "gs://bucket/a": "", "gs://Bucket": "gs://BUCKET/PREFIX", "gs://bucket?x=y": "GOOGLE_APPLICATION_CREDENTIALS",
		"azblob://account.blob.core.windows.net/modules": "AZURE_STORAGE_ACCOUNT", "azblob://modules?sv=1&sig=x": "AZURE_STORAGE_SAS_TOKEN",
		"s3://key:secret@bucket": "AWS_ACCESS_KEY_ID", "s3://bucket?endpoint=x": "AWS_ENDPOINT_URL",
	} {
		_, err := archive.Open(archive.Config{URL: url})
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret@")) {
			t.Errorf("%q: got %v, want %q in it", url, err, want)
		}
	}
}

func TestS3ErrorIncludesTheEndpointTheErrorCodeAndAdvice(t *testing.T) { //nolint:paralleltest // it sets the shared server's fault
	defer server.Trouble(nil)
	for code, fix := range map[string]string{
		"InvalidAccessKeyId": "check AWS_ACCESS_KEY_ID", "SignatureDoesNotMatch": "AWS_SECRET_ACCESS_KEY", "AccessDenied": "s3:ListBucket",
		"NoSuchBucket": "--archive", "AuthorizationHeaderMalformed": "AWS_REGION", "RequestTimeTooSkewed": "clock",
	} {
		server.Trouble(archivetest.RefuseWith(http.StatusForbidden, code))
		s := open(t, bucketURL())
		_, readErr := s.Open(t.Context(), "example.com/m/@v/list")
		for _, err := range []error{readErr, archive.TryCreate(t.Context(), s)} {
			if err == nil || strings.Count(err.Error(), code) != 2 || !strings.Contains(err.Error(), "bucket modules at "+server.URL) || !strings.Contains(err.Error(), fix) {
				t.Errorf("got %v, want the server, the code and %q", err, fix)
			}
		}
	}
}

func TestProbeDetectsNonAtomicCreateEvenIfTheFirstWriteIsDelayed(t *testing.T) {
	srv := archivetest.NewServer(t)
	srv.Hasty = true
	srv.Trouble(func(_ *archivetest.Server, _ http.ResponseWriter, r *http.Request) bool {
		if r.ContentLength > 64<<10 { // only the probe's first writer sends this much
			<-time.After(20 * time.Millisecond)
		}
		return false
	})
	t.Setenv("AWS_ENDPOINT_URL", srv.URL)
	if err := archive.TryCreate(t.Context(), open(t, "s3://modules")); !errors.Is(err, archive.ErrOverwrites) {
		t.Errorf("got %v, want ErrOverwrites", err)
	}
}
