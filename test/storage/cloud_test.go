package storage

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/archive/archivetest"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

type fault = func(*archivetest.Server, http.ResponseWriter, *http.Request) bool

func setEnv(t *testing.T, env []string) {
	t.Helper()
	for _, kv := range env {
		name, value, _ := strings.Cut(kv, "=")
		t.Setenv(name, value)
	}
}

func openStore(t *testing.T, url string) archive.Store {
	t.Helper()
	s, err := archive.Open(archive.Config{URL: url})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestCloudStoresPassTheConformanceSuite(t *testing.T) { //nolint:paralleltest // it sets the environment
	for name, start := range archivetest.Emulators() {
		t.Run(name, func(t *testing.T) {
			e := start(t)
			setEnv(t, e.Environ(e.URL))
			var prefixes atomic.Int32
			archivetest.Run(t, func(t *testing.T) archive.Store {
				t.Helper()
				return openStore(t, fmt.Sprintf("%s://modules/p %d", e.Scheme, prefixes.Add(1)))
			})
		})
	}
}

func TestMissingCloudBucketIsAFailureNotAnAbsentFile(t *testing.T) { //nolint:paralleltest // it sets the environment
	for name, start := range archivetest.Emulators() {
		e := start(t)
		setEnv(t, e.Environ(e.URL))
		s := openStore(t, e.Scheme+"://missing")
		_, openErr := s.Open(t.Context(), "example.com/m/@v/list")
		_, createErr := s.Create(t.Context(), "example.com/m/@v/list", archive.Bytes(nil))
		for i, err := range []error{openErr, createErr, s.Remove(t.Context(), "example.com/m/@v/list")} {
			if err == nil || errors.Is(err, fs.ErrNotExist) {
				t.Errorf("%s, call %d: got %v, want an error other than ErrNotExist", name, i, err)
			}
		}
	}
}

// refuse returns a fault that fails every request with an error in the format of the given store.
func refuse(scheme string, status int, code string) fault {
	return func(_ *archivetest.Server, w http.ResponseWriter, _ *http.Request) bool {
		if scheme == "azblob" {
			w.Header().Set("X-Ms-Error-Code", code)
			w.WriteHeader(status)
			fmt.Fprintf(w, "<Error><Code>%s</Code><Message>Refused.</Message></Error>", code)
		} else {
			w.WriteHeader(status)
			fmt.Fprintf(w, `{"error":{"code":%d,"message":"No such object","errors":[{"reason":%q}]}}`, status, code)
		}
		return true
	}
}

func page(status int) fault {
	return func(_ *archivetest.Server, w http.ResponseWriter, _ *http.Request) bool {
		w.Header().Set("Content-Type", "text/html")
		w.WriteHeader(status)
		fmt.Fprint(w, "<html><body>Sign in</body></html>")
		return true
	}
}

// emptyPages returns a fault that inserts an empty page before each page of a listing.
func emptyPages(scheme string, inserted *atomic.Int32) fault {
	return func(_ *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
		query := r.URL.Query()
		parameter, format := "pageToken", `{"kind":"storage#objects","nextPageToken":"empty:%s"}`
		if scheme == "azblob" {
			parameter, format = "marker", `<EnumerationResults><Blobs/><NextMarker>empty:%s</NextMarker></EnumerationResults>`
		}
		if !query.Has("maxResults") && !query.Has("maxresults") {
			return false
		}
		token, ok := strings.CutPrefix(query.Get(parameter), "empty:")
		if !ok {
			inserted.Add(1)
			fmt.Fprintf(w, format, token)
			return true
		}
		query.Set(parameter, token)
		r.URL.RawQuery = strings.ReplaceAll(query.Encode(), "+", "%20")
		return false
	}
}

// outages are the documented failures of each service, and those of a proxy in front of it.
func outages(scheme string) map[string]fault {
	faults := map[string]fault{"404 page": page(http.StatusNotFound), "sign-in page": page(http.StatusOK)}
	for status, code := range map[string]map[int]string{
		"azblob": {503: "ServerBusy", 500: "OperationTimedOut", 403: "AuthenticationFailed", 401: "InvalidAuthenticationInfo", 404: "ContainerNotFound", 409: "ContainerBeingDeleted"},
		"gs":     {429: "rateLimitExceeded", 503: "backendError", 401: "authError", 403: "forbidden", 404: "notFound", 412: "orgPolicyConstraintFailed"},
	}[scheme] {
		faults[code] = refuse(scheme, status, code)
	}
	return faults
}

const publishedZip = "corp.test/lib/@v/v1.0.0.zip"

// publish publishes corp.test/lib@version with the given comment, and returns the exit status.
func publish(t *testing.T, node *harness.Process, version, comment string) int {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "go.mod"), []byte("module corp.test/lib // "+comment+"\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	status, _, _ := harness.Run(t, nil, "publish", dir, "corp.test/lib@"+version, "--addr", node.GRPC)
	return status
}

// A version exists only in the archive. A node with an empty disk must not report it as missing,
// nor accept other content for it, whatever the store responds.
func TestCloudStoreFaultsNeverHideOrReplaceAVersion(t *testing.T) {
	t.Parallel()
	for name, start := range archivetest.Emulators() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := start(t)
			serve := func(t *testing.T, url string) *harness.Process {
				t.Helper()
				flags := append([]string{"--archive", e.Scheme + "://modules", "--data-dir", t.TempDir(), "--log-level", "error"}, smallOffline...)
				return harness.ServeEnv(t, e.Environ(url), flags...)
			}
			first := serve(t, e.URL)
			if status := publish(t, first, "v1.0.0", "first"); status != 0 {
				t.Fatalf("publishing: exit status %d", status)
			}
			want := sha256.Sum256([]byte(getBody(t, first, publishedZip)))
			var inserted atomic.Int32
			faults := outages(e.Scheme)
			faults["empty pages"] = emptyPages(e.Scheme, &inserted)
			var checks sync.WaitGroup // most of their time is spent waiting for retries
			for name, fault := range faults {
				front := archivetest.NewFront(t, e.URL)
				front.Trouble(fault)
				node := serve(t, front.URL)
				checks.Go(func() {
					for _, file := range []string{publishedZip, "corp.test/lib/@v/list", "corp.test/lib/@latest"} {
						status, body, err := systest.Get(node, file)
						if intact := status == http.StatusOK && strings.Contains(body, "v1.0.0"); err != nil || !intact && (status < 500 || name == "empty pages") {
							t.Errorf("%s: %s: got %d %.200q, %v", name, file, status, body, err)
						}
					}
					if publish(t, node, "v1.0.0", "second") == 0 {
						t.Errorf("%s: other content was published", name)
					}
					node.Kill()
				})
			}
			checks.Wait()
			if inserted.Load() == 0 {
				t.Error("no listing had an empty page")
			}
			if got, err := systest.Digest(t.Context(), serve(t, e.URL).URL()+"/"+publishedZip); err != nil || got != want {
				t.Errorf("the content changed, %v", err)
			}
		})
	}
}

func TestCloudWritesSurviveLostResponsesAndThrottling(t *testing.T) { //nolint:paralleltest // it sets the environment
	for name, start := range archivetest.Emulators() {
		e := start(t)
		front := archivetest.NewFront(t, e.URL)
		setEnv(t, e.Environ(front.URL))
		s := openStore(t, e.Scheme+"://modules")
		if err := archive.TryCreate(t.Context(), s); err != nil { // from now on, only the condition protects an object
			t.Fatal(err)
		}
		var writes atomic.Int32
		front.Trouble(func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
			if r.Method != http.MethodPut && r.Method != http.MethodPost {
				return false
			}
			if writes.Add(1) == 1 {
				return map[string]fault{"azblob": refuse(e.Scheme, 503, "ServerBusy"), "gs": refuse(e.Scheme, 429, "rateLimitExceeded")}[e.Scheme](s, w, r)
			}
			s.Apply(httptest.NewRecorder(), r)
			w.WriteHeader(http.StatusGatewayTimeout)
			return true
		})
		for _, text := range []string{"first", "second"} {
			existing, err := s.Create(t.Context(), publishedZip, archive.Bytes([]byte(text)))
			if err != nil || (existing == nil) != (text == "first") {
				t.Errorf("%s: the %s writer got %v, %v", name, text, existing, err)
			}
		}
		if got, err := archive.Read(t.Context(), s, publishedZip, 100); err != nil || string(got) != "first" || writes.Load() != 3 {
			t.Errorf("%s: got %q, %v after %d writes", name, got, err, writes.Load())
		}
	}
}

// The bucket fails every fifth request, and there is no directory for temporary files.
func TestImportStreamsFromABucketWithoutWritingToIt(t *testing.T) { //nolint:paralleltest // it sets the environment
	stores := archivetest.Emulators()
	stores["s3"] = func(tb testing.TB) *archivetest.Emulator {
		tb.Helper()
		s := archivetest.NewServer(tb)
		return &archivetest.Emulator{Scheme: "s3", URL: s.URL, Environ: func(url string) []string { return append(s.Environ(), "AWS_ENDPOINT_URL="+url) }}
	}
	for name, start := range stores {
		e := start(t)
		setEnv(t, e.Environ(e.URL))
		s, fake := openStore(t, e.Scheme+"://modules"), upstreamtest.New(t, importModules()...)
		for _, m := range importModules() {
			for kind, data := range map[string][]byte{".info": fake.Info(m.Path, m.Version), ".mod": fake.Mod(m.Path, m.Version), ".zip": fake.Zip(m.Path, m.Version)} {
				minio := map[string]string{".info": m.Version + ".info", ".mod": "go.mod", ".zip": "source.zip"}[kind]
				for _, key := range []string{"athens/" + m.Path + "/@v/" + m.Version + kind, "minio/" + m.Path + "/" + m.Version + "/" + minio} {
					if _, err := s.Create(t.Context(), key, archive.Bytes(data)); err != nil {
						t.Fatal(err)
					}
				}
			}
		}
		front := archivetest.NewFront(t, e.URL)
		var requests atomic.Int32
		front.Trouble(func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
			if r.Method != http.MethodGet {
				t.Errorf("%s: the import sent %s %s", name, r.Method, r.URL.Path)
			}
			return requests.Add(1)%5 == 0 && requests.Load() <= 20 && page(http.StatusBadGateway)(s, w, r)
		})
		env := append(e.Environ(front.URL), "TMPDIR=/nonexistent")
		checkMigration(t, fake, e.Scheme+"://modules/athens", env...)
		checkMigration(t, fake, e.Scheme+"://modules/minio/", env...)
	}
}

// Upstream may have other content for the version, and a generated .info would lack the time.
func TestImportDoesNotReplaceAFileThatTheBucketFailsToServe(t *testing.T) { //nolint:paralleltest // it sets the environment
	bucket, m := archivetest.NewServer(t), upstreamtest.Module{Path: "example.com/a", Version: "v1.0.0"}
	setEnv(t, bucket.Environ())
	s, fake := openStore(t, "s3://modules"), upstreamtest.New(t, m)
	const stem, info = "example.com/a/@v/v1.0.0", `{"Version":"v1.0.0","Time":"2011-01-01T00:00:00Z"}`
	for kind, data := range map[string][]byte{".info": []byte(info), ".mod": fake.Mod(m.Path, m.Version), ".zip": fake.Zip(m.Path, m.Version)} {
		if _, err := s.Create(t.Context(), stem+kind, archive.Bytes(data)); err != nil {
			t.Fatal(err)
		}
	}
	node := systest.ServeVerifying(t, fake, t.TempDir())
	bucket.Trouble(func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
		return strings.HasSuffix(r.URL.Path, ".info") && archivetest.Refuse(http.StatusServiceUnavailable)(s, w, r)
	})
	wantImport(t, node, "s3://modules", 1, "2 stored", "1 failed")
	bucket.Trouble(nil)
	wantImport(t, node, "s3://modules", 0, "1 stored", "2 already present")
	if got := getBody(t, node, stem+".info"); !strings.Contains(got, "2011") {
		t.Errorf("got %s, want the bucket's file", got)
	}
}

func TestImportContinuesAfterAZipThatAlwaysBreaks(t *testing.T) { //nolint:paralleltest // it sets the environment
	bucket := archivetest.NewServer(t)
	setEnv(t, bucket.Environ())
	s, mods := openStore(t, "s3://modules"), libraries(4)
	mods[3].Pad = 2 << 20 // it breaks after the first chunk has reached the node
	fake := upstreamtest.New(t, mods...)
	for _, m := range mods {
		for kind, data := range map[string][]byte{".mod": fake.Mod(m.Path, m.Version), ".zip": fake.Zip(m.Path, m.Version)} {
			if _, err := s.Create(t.Context(), m.Path+"/@v/"+m.Version+kind, archive.Bytes(data)); err != nil {
				t.Fatal(err)
			}
		}
	}
	bucket.Trouble(func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasSuffix(r.URL.Path, ".zip") || strings.Contains(r.URL.Path, "/m0/") {
			return false
		}
		whole := httptest.NewRecorder()
		s.Apply(whole, r)
		maps.Copy(w.Header(), whole.Header())
		_, _ = w.Write(whole.Body.Bytes()[:whole.Body.Len()*3/4])
		return true
	})
	wantImport(t, systest.ServeVerifying(t, fake, t.TempDir()), "s3://modules", 1, "8 stored", "4 failed")
}

func TestImportBlamesTheBucketThatDropsConnections(t *testing.T) {
	t.Parallel()
	bucket := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer bucket.Close()
	node := systest.ServeVerifying(t, upstreamtest.New(t), t.TempDir())
	wantImportEnv(t, []string{"STORAGE_EMULATOR_HOST=" + bucket.URL}, node, "gs://modules", 1, bucket.URL)
}
