package vulnhttp_test

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"context"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway/vulnhttp"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
)

var (
	modified = time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)
	public   = vulndbtest.Record{ID: "GO-1", Module: "example.com/m", Fixed: "v1.2.0", Aliases: []string{"CVE-1"}}
	private  = vulndbtest.Record{ID: "CORP-1", Module: "corp.example/m"}
)

func handler(s *vulndb.Snapshot, err error) http.Handler {
	return vulnhttp.New(vulnhttp.Config{Private: privacy.New("corp.example"), Snapshot: func(context.Context) (*vulndb.Snapshot, error) { return s, err }})
}

func request(ctx context.Context, h http.Handler, method, name, etag string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequestWithContext(ctx, method, "/-/vulndb/"+name, nil), httptest.NewRecorder()
	r.Header.Set("If-None-Match", etag)
	h.ServeHTTP(w, r)
	return w
}

func TestFilesAreServedPlainCompressedAndZipped(t *testing.T) {
	t.Parallel()
	h := handler(vulndbtest.Snapshot(t, modified, public), nil)
	data := request(t.Context(), h, "GET", "vulndb.zip", "").Body.Bytes()
	archive, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"index/db.json":      `{"modified":"2025-01-01T00:00:00Z"}`,
		"index/modules.json": `[{"path":"example.com/m","vulns":[{"id":"GO-1","modified":"2025-01-01T00:00:00Z","fixed":"1.2.0"}]}]`,
		"index/vulns.json":   `[{"id":"GO-1","modified":"2025-01-01T00:00:00Z","aliases":["CVE-1"]}]`,
		"ID/GO-1.json":       `"id":"GO-1","modified":"2025-01-01T00:00:00Z"`,
	} {
		plain := request(t.Context(), h, "GET", name, "").Body.Bytes()
		w := request(t.Context(), h, "GET", name+".gz", "")
		z, err := gzip.NewReader(w.Body)
		if err != nil {
			t.Fatal(err)
		}
		unpacked, _ := io.ReadAll(z)
		zipped, _ := fs.ReadFile(archive, name)
		if !strings.Contains(string(plain), want) || !bytes.Equal(unpacked, plain) || !bytes.Equal(zipped, plain) {
			t.Errorf("%s: plain %s, gzip %s, zip %s, want %s", name, plain, unpacked, zipped, want)
		}
		if got := w.Header(); got.Get("Content-Encoding") != "" || got.Get("Ringmod-Vulndb-Source") != vulndbtest.SourceName || got.Get("Ringmod-Vulndb-Age") == "" {
			t.Errorf("%s: headers %v", name, got)
		}
		if got := request(t.Context(), h, "GET", name+".gz", w.Header().Get("ETag")); got.Code != http.StatusNotModified {
			t.Errorf("%s: conditional request returned %d", name, got.Code)
		}
		if got := request(t.Context(), h, "HEAD", name+".gz", ""); got.Code != http.StatusOK || got.Body.Len() > 0 {
			t.Errorf("%s: HEAD returned %d with %d bytes", name, got.Code, got.Body.Len())
		}
	}
}

func TestStatusWithoutData(t *testing.T) {
	t.Parallel()
	for i, tt := range []struct {
		h            http.Handler
		method, name string
		want         int
	}{
		{handler(nil, vulndb.ErrUnavailable), "GET", "index/modules.json.gz", 503},
		{handler(vulndbtest.Snapshot(t, modified, private), nil), "GET", "index/modules.json.gz", 503},
		{handler(nil, vulndb.ErrDisabled), "GET", "index/modules.json.gz", 404},
		{handler(nil, vulndb.ErrUnavailable), "GET", "index/other.json", 404},
		{handler(nil, vulndb.ErrUnavailable), "POST", "index/db.json", 405},
	} {
		if got := request(t.Context(), tt.h, tt.method, tt.name, "").Code; got != tt.want {
			t.Errorf("case %d: status %d, want %d", i, got, tt.want)
		}
	}
}

func TestPrivateRecordsLeaveNoTraceForOtherViewers(t *testing.T) {
	t.Parallel()
	with, without := handler(vulndbtest.Snapshot(t, modified, public, private), nil), handler(vulndbtest.Snapshot(t, modified, public), nil)
	reader := viewer.NewContext(t.Context(), viewer.Unrestricted())
	other := viewer.NewContext(t.Context(), viewer.Viewer{Read: []patterns.Set{{Include: "example.com"}}})
	for _, name := range []string{"index/modules.json", "index/vulns.json", "ID/CORP-1.json", "vulndb.zip"} {
		w := request(reader, with, "GET", name, "")
		if !strings.Contains(w.Body.String(), private.ID) || !strings.HasPrefix(w.Header().Get("Cache-Control"), "private") {
			t.Errorf("%s: a reader got status %d and headers %v, want the private record", name, w.Code, w.Header())
		}
		got, want := request(other, with, "GET", name, ""), request(other, without, "GET", name, "")
		got.Header().Del("Ringmod-Vulndb-Age")
		want.Header().Del("Ringmod-Vulndb-Age")
		if got.Code != want.Code || got.Body.String() != want.Body.String() || !reflect.DeepEqual(got.Header(), want.Header()) {
			t.Errorf("%s: the response depends on a private record", name)
		}
	}
}

func TestReaderWhosePrivateModulesAreWithheldGetsNoIncompleteIndex(t *testing.T) {
	t.Parallel()
	with, without := handler(vulndbtest.Snapshot(t, modified, public, private), nil), handler(vulndbtest.Snapshot(t, modified, public), nil)
	reader := viewer.NewContext(t.Context(), viewer.Viewer{Read: []patterns.Set{{Include: "*"}}}.Without(private.Module))
	for _, name := range []string{"index/modules.json", "index/vulns.json", "vulndb.zip"} {
		if w := request(reader, with, "GET", name, ""); w.Code != http.StatusServiceUnavailable {
			t.Errorf("%s: got status %d with a private record", name, w.Code)
		}
		if w := request(reader, without, "GET", name, ""); w.Code != http.StatusOK {
			t.Errorf("%s: got status %d without private records", name, w.Code)
		}
	}
}

func TestResponsesThatDependOnAGapAreUnavailable(t *testing.T) {
	t.Parallel()
	main := vulndbtest.Snapshot(t, modified, public).Databases()[0]
	for _, source := range []vulndb.Source{{Name: "file:///secret", Unread: true}, {Name: "file:///secret", Skipped: 1}} {
		s, err := vulndb.Supersede(vulndb.Meta{}, modified, []*vulndb.Database{main, new(vulndb.Database).WithSource(source)})
		if err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]int{
			"": 200, "index/db.json.gz": 200, "ID/GO-1.json": 200,
			"ID/GO-2.json": 503, "index/modules.json.gz": 503, "index/vulns.json": 503, "vulndb.zip": 503,
		} {
			if w := request(t.Context(), handler(s, nil), "GET", name, ""); w.Code != want || strings.Contains(w.Body.String(), "secret") {
				t.Errorf("%+v, %s: got %d %q, want %d", source, name, w.Code, w.Body, want)
			}
		}
	}
}

func TestClientThatCanReadNoModuleGetsNoIndexWithoutThePrivateRecords(t *testing.T) {
	t.Parallel()
	h := handler(vulndbtest.Snapshot(t, modified, public, private), nil)
	for name, want := range map[string]int{"index/modules.json.gz": 401, "vulndb.zip": 401, "ID/CORP-1.json": 401, "ID/CORP-2.json": 401, "ID/GO-1.json": 200} {
		if got := request(t.Context(), h, "GET", name, "").Code; got != want {
			t.Errorf("%s: status %d, want %d", name, got, want)
		}
	}
}
