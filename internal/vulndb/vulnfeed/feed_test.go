package vulnfeed_test

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway/vulnhttp"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulnfeed"
)

func day(n int) time.Time { return time.Date(2025, 1, n, 0, 0, 0, 0, time.UTC) }

func record(id string) vulndbtest.Record { return vulndbtest.Record{ID: id, Module: "example.com/m"} }

func dated(id string, n int) vulndbtest.Record {
	r := record(id)
	r.Modified = day(n)
	return r
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// follower keeps the newest snapshot of a feed.
type follower struct {
	*vulnfeed.Feed
	current *vulndb.Snapshot
}

func follow(t *testing.T, cfg vulnfeed.Config, list ...string) *follower {
	t.Helper()
	var err error
	cfg.Sources, err = vulnfeed.Parse(strings.Join(list, ","))
	must(t, err)
	if cfg.Client == nil {
		cfg.Client = &http.Client{}
	}
	return &follower{Feed: vulnfeed.New(cfg)}
}

// fetch checks the records that the follower has after a Fetch, and returns the error.
func (f *follower) fetch(t *testing.T, ids ...string) error {
	t.Helper()
	s, err := f.Fetch(t.Context(), f.current, vulnfeed.Plan{Scheduled: true, Complete: true})
	if s != nil {
		if !s.Newer(f.current) {
			t.Fatalf("%+v is not newer than %+v", s.Meta(), f.current.Meta())
		}
		f.current = s
	}
	var got []string
	if f.current != nil {
		for _, r := range f.current.Records() {
			got = append(got, r.ID)
		}
	}
	if !slices.Equal(got, ids) {
		t.Fatalf("records %v, want %v (error %v)", got, ids, err)
	}
	return err
}

func (f *follower) fetchFails(t *testing.T, ids ...string) {
	t.Helper()
	if f.fetch(t, ids...) == nil {
		t.Fatal("Fetch reported no error")
	}
}

type fakeModule struct {
	day, downloads int
	records        []vulndbtest.Record
}

func (m *fakeModule) source() vulnfeed.ModuleSource {
	return vulnfeed.ModuleSource{
		Latest: func(context.Context, string) (string, time.Time, error) {
			return day(m.day).Format("v0.0.0-20060102150405-abcdefabcdef"), day(m.day), nil
		},
		Zip: func(_ context.Context, path, version string, read func(io.ReaderAt, int64) error) error {
			m.downloads++
			data := vulndbtest.Zip(path+"@"+version+"/data/osv/", m.records...)
			return read(bytes.NewReader(data), int64(len(data)))
		},
	}
}

func TestUnchangedSourcesAreNotDownloadedAgain(t *testing.T) {
	t.Parallel()
	server := vulndbtest.NewServer(t, day(1), record("GO-1"))
	m := &fakeModule{day: 2, records: []vulndbtest.Record{record("GO-2")}}
	f := follow(t, vulnfeed.Config{Module: m.source()}, server.URL, "module")
	must(t, f.fetch(t, "GO-1"))
	digest := f.current.Meta().Digest
	must(t, f.fetch(t, "GO-1"))
	if f.current.Meta().Digest != digest {
		t.Error("the digest changed")
	}
	server.Fail()
	must(t, f.fetch(t, "GO-2"))
	must(t, f.fetch(t, "GO-2"))
	if _, downloads := server.Requests(); downloads != 1 || m.downloads != 1 {
		t.Errorf("%d and %d downloads, want 1 of each source", downloads, m.downloads)
	}
	server.Set(day(3), record("GO-3"))
	must(t, f.fetch(t, "GO-3"))
}

func TestStaleFallbackIsIgnoredButDirectoriesAreRead(t *testing.T) {
	t.Parallel()
	server, dir := vulndbtest.NewServer(t, day(5), record("GO-5")), vulndbtest.Dir(t, record("MAL-1"))
	m := &fakeModule{day: 2, records: []vulndbtest.Record{record("GO-2")}}
	f := follow(t, vulnfeed.Config{Module: m.source()}, vulndbtest.FileURL(dir), server.URL, "module")
	must(t, f.fetch(t, "GO-5", "MAL-1"))
	server.Fail()
	vulndbtest.Write(t, dir, record("MAL-2"))
	f.fetchFails(t, "GO-5", "MAL-1", "MAL-2")
	if got := f.current.Meta().Modified; !got.Equal(day(5)) || m.downloads != 0 {
		t.Errorf("modified %v after %d downloads of the module", got, m.downloads)
	}
}

func TestFailedDirectoryKeepsItsRecords(t *testing.T) {
	t.Parallel()
	server, dir := vulndbtest.NewServer(t, day(1), record("GO-1")), vulndbtest.Dir(t, record("MAL-1"))
	f := follow(t, vulnfeed.Config{}, server.URL, vulndbtest.FileURL(dir))
	must(t, f.fetch(t, "GO-1", "MAL-1"))
	must(t, os.RemoveAll(dir))
	server.Set(day(2), record("GO-2"))
	f.fetchFails(t, "GO-2", "MAL-1")
	must(t, os.Mkdir(dir, 0o700))
	f.fetchFails(t, "GO-2", "MAL-1")
	vulndbtest.Write(t, dir, record("MAL-2"))
	must(t, f.fetch(t, "GO-2", "MAL-2"))
}

func TestBadDatabaseLeavesTheSnapshot(t *testing.T) {
	t.Parallel()
	server := vulndbtest.NewServer(t, day(1), record("GO-1"))
	f := follow(t, vulnfeed.Config{}, server.URL)
	must(t, f.fetch(t, "GO-1"))
	server.Set(day(2))
	f.fetchFails(t, "GO-1")
	server.Set(time.Now().AddDate(1, 0, 0), record("GO-2"))
	f.fetchFails(t, "GO-1")
	large := record("GO-3")
	large.Summary = strings.Repeat("x", vulndb.MaxRecordSize)
	server.Set(day(2), record("GO-2"), large)
	if err := f.fetch(t, "GO-1"); !errors.Is(err, vulndb.ErrTooLarge) {
		t.Errorf("got %v, want ErrTooLarge", err)
	}
}

func TestDirectoryAloneIsTheDatabase(t *testing.T) {
	t.Parallel()
	dir := vulndbtest.Dir(t, dated("GO-1", 2))
	nested := filepath.Join(dir, "osv", "go")
	must(t, os.MkdirAll(nested, 0o700))
	vulndbtest.Write(t, nested, dated("MAL-1", 3))
	must(t, os.WriteFile(filepath.Join(nested, "broken.json"), []byte("{"), 0o600))
	var log bytes.Buffer
	f := follow(t, vulnfeed.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}, vulndbtest.FileURL(dir))
	must(t, f.fetch(t, "GO-1", "MAL-1"))
	if m := f.current.Meta(); !m.Modified.Equal(day(3)) || m.Skipped != 1 || !strings.Contains(log.String(), "file=osv/go/broken.json") {
		t.Errorf("got %+v and log %s", m, &log)
	}
	must(t, os.RemoveAll(nested))
	must(t, f.fetch(t, "GO-1"))
	vulndbtest.Write(t, dir, dated("GO-1", 1), dated("GO-0", 1)) // an old copy
	f.fetchFails(t, "GO-1")
}

func TestCopyOfTheModuleHasTheAgeOfItsVersion(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "golang.org", "x", "vulndb@v0.0.0-20250102000000-abcdefabcdef", "data", "osv")
	must(t, os.MkdirAll(dir, 0o700))
	vulndbtest.Write(t, dir, record("GO-1"))
	f := follow(t, vulnfeed.Config{}, vulndbtest.FileURL(dir))
	must(t, f.fetch(t, "GO-1"))
	if got := f.current.Meta().Modified; !got.Equal(day(2)) {
		t.Errorf("modified %v, want %v", got, day(2))
	}
	f.current = vulndbtest.Snapshot(t, day(3), record("GO-1"), record("GO-2"))
	must(t, f.fetch(t, "GO-1", "GO-2"))
}

func TestOversizedFeedLeavesTheSnapshot(t *testing.T) {
	t.Parallel()
	// declaring serves a zip whose directory declares n records of a size.
	declaring := func(n int, size uint64) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			z := zip.NewWriter(w)
			for i := range n {
				_, _ = z.CreateRaw(&zip.FileHeader{Name: "ID/" + strconv.Itoa(i) + ".json", UncompressedSize64: size})
			}
			_ = z.Close()
		}
	}
	for name, serveZip := range map[string]http.HandlerFunc{
		"declared length": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", strconv.Itoa(vulndb.MaxSize+1))
		},
		"endless body": func(w http.ResponseWriter, _ *http.Request) {
			chunk := make([]byte, 1<<20)
			for {
				if _, err := w.Write(chunk); err != nil {
					return
				}
			}
		},
		"record count":      declaring(vulndb.MaxRecords+1, 0),
		"decompressed size": declaring(vulndb.MaxDecompressedSize/vulndb.MaxRecordSize+1, vulndb.MaxRecordSize),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			index, mux := &vulndbtest.Server{}, http.NewServeMux()
			index.Set(day(2))
			mux.Handle("/index/", index)
			mux.Handle("/vulndb.zip", serveZip)
			server := httptest.NewServer(mux)
			defer server.Close()
			f := follow(t, vulnfeed.Config{}, server.URL)
			f.current = vulndbtest.Snapshot(t, day(1), record("GO-1"))
			if err := f.fetch(t, "GO-1"); !errors.Is(err, vulndb.ErrTooLarge) {
				t.Errorf("got %v, want ErrTooLarge", err)
			}
		})
	}
}

func TestOfflineFeedMergesDirectoriesIntoAnImport(t *testing.T) {
	t.Parallel()
	server := vulndbtest.NewServer(t, day(1), record("GO-1"))
	online := follow(t, vulnfeed.Config{}, server.URL, vulndbtest.FileURL(vulndbtest.Dir(t, record("MAL-1"))))
	must(t, online.fetch(t, "GO-1", "MAL-1"))
	before, _ := server.Requests()
	f := follow(t, vulnfeed.Config{Offline: true}, server.URL, "module", vulndbtest.FileURL(vulndbtest.Dir(t, record("MAL-2"))))
	f.fetchFails(t)
	var err error
	f.current, err = f.Import(online.current, nil)
	must(t, err)
	must(t, f.fetch(t, "GO-1", "MAL-1", "MAL-2"))
	if after, _ := server.Requests(); after != before {
		t.Error("an offline feed sent a request")
	}
}

func TestGatewayAsSourcePassesOnDirectoryChanges(t *testing.T) {
	t.Parallel()
	dir := vulndbtest.Dir(t, record("MAL-1"))
	first := follow(t, vulnfeed.Config{}, vulndbtest.NewServer(t, day(1), record("GO-1")).URL, vulndbtest.FileURL(dir))
	must(t, first.fetch(t, "GO-1", "MAL-1"))
	gateway := httptest.NewServer(vulnhttp.New(vulnhttp.Config{Snapshot: func(context.Context) (*vulndb.Snapshot, error) { return first.current, nil }}))
	defer gateway.Close()
	second := follow(t, vulnfeed.Config{}, gateway.URL+"/-/vulndb/")
	must(t, second.fetch(t, "GO-1", "MAL-1"))
	vulndbtest.Write(t, dir, record("MAL-2"))
	must(t, first.fetch(t, "GO-1", "MAL-1", "MAL-2"))
	must(t, second.fetch(t, "GO-1", "MAL-1", "MAL-2"))
}

// refusingTransport records requests and sends none.
type refusingTransport struct{ hosts []string }

func (r *refusingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	r.hosts = append(r.hosts, req.URL.Host)
	return nil, errors.New("refused")
}

func TestDefaultUsesTheOfficialServiceOnlyWithThePublicMirror(t *testing.T) {
	t.Parallel()
	for upstream, want := range map[string][]string{"https://mirror.golang.org,direct": {"vuln.go.dev"}, "https://mirror.example.com": nil, "direct": nil} {
		transport, m := &refusingTransport{}, &fakeModule{day: 1, records: []vulndbtest.Record{record("GO-1")}}
		must(t, follow(t, vulnfeed.Config{Upstream: upstream, Client: &http.Client{Transport: transport}, Module: m.source()}).fetch(t, "GO-1"))
		if !slices.Equal(transport.hosts, want) {
			t.Errorf("%s: requests to %v, want %v", upstream, transport.hosts, want)
		}
	}
}

func TestCredentialsAreNotShown(t *testing.T) {
	t.Parallel()
	server := vulndbtest.NewServer(t, day(1), record("GO-1"))
	f := follow(t, vulnfeed.Config{}, strings.Replace(server.URL, "//", "//secret:secret@", 1))
	must(t, f.fetch(t, "GO-1"))
	if bytes.Contains(f.current.Bytes(), []byte("secret")) {
		t.Error("the snapshot contains the credentials")
	}
	f = follow(t, vulnfeed.Config{Client: &http.Client{Transport: &refusingTransport{}}}, "https://secret:secret@example.com/secret")
	if err := f.fetch(t); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("got %v", err)
	}
}

var invalidLists = []string{
	"off,module", "/secret", "file://secret", "file:secret", "https://", "https://a/?secret", "http://u:secret@example.com",
	"https://u:1/secret@example.com", "https://u:secret,x@example.com", "https://a/|module", "file:///a file:///b",
}

func TestInvalidListsAreRejectedWithoutQuotingThem(t *testing.T) {
	t.Parallel()
	for _, list := range invalidLists {
		if _, err := vulnfeed.Parse(list); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v", list, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, list := range append([]string{"off", "default,module,https://a,file:///b"}, invalidLists...) {
		f.Add(list)
	}
	f.Fuzz(func(t *testing.T, list string) {
		if s, err := vulnfeed.Parse(list); err == nil && (len(vulnfeed.New(vulnfeed.Config{Sources: s}).Keys()) == 0) != s.Off() {
			t.Fatal(`only "off" may leave the feed empty`)
		}
	})
}
