// Package vulndbtest builds OSV records, directories, snapshots and database servers for tests.
package vulndbtest

import (
	"archive/zip"
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/vulndb"
)

// SourceName is the source of the snapshots that this package builds.
const SourceName = "https://vuln.example.com"

// Record is an OSV record about one module. Only ID and Module are required.
type Record struct {
	ID, Module string
	// Introduced and either Fixed or LastAffected bound the affected versions. The "v" prefix is optional.
	Introduced, Fixed, LastAffected string
	Aliases, Packages               []string
	Summary, Details                string
	Unreviewed, Withdrawn           bool
	Published, Modified             time.Time
	// GitHub writes the record as a GitHub advisory, which has an ECOSYSTEM range and may have CWEs.
	GitHub bool
	CWEs   []string
}

// JSON returns the OSV document.
func (r Record) JSON() []byte {
	type object = map[string]any
	events := []object{{"introduced": cmp.Or(strings.TrimPrefix(r.Introduced, "v"), "0")}}
	if r.Fixed != "" {
		events = append(events, object{"fixed": strings.TrimPrefix(r.Fixed, "v")})
	}
	if r.LastAffected != "" {
		events = append(events, object{"last_affected": strings.TrimPrefix(r.LastAffected, "v")})
	}
	imports := []object{}
	for _, p := range r.Packages {
		imports = append(imports, object{"path": p})
	}
	status := "REVIEWED"
	if r.Unreviewed {
		status = "UNREVIEWED"
	}
	kind, specific := "SEMVER", object{"url": SourceName + "/" + r.ID, "review_status": status}
	if r.GitHub {
		kind, specific = "ECOSYSTEM", object{"github_reviewed": !r.Unreviewed, "cwe_ids": r.CWEs}
	}
	doc := object{
		"id": r.ID, "modified": r.Modified, "published": r.Published, "aliases": r.Aliases, "summary": r.Summary, "details": r.Details,
		"affected": []object{{
			"package":            object{"name": r.Module, "ecosystem": "Go"},
			"ranges":             []object{{"type": kind, "events": events}},
			"ecosystem_specific": object{"imports": imports},
		}},
		"database_specific": specific,
	}
	if r.Withdrawn {
		doc["withdrawn"] = time.Unix(0, 0).UTC() // before the start of a synctest clock
	}
	data, err := json.Marshal(doc)
	if err != nil {
		panic(err)
	}
	return data
}

// Snapshot returns a snapshot whose Modified and Checked times are modified. It needs at least one
// record. Records without times count as old; to add a new one, use Next.
func Snapshot(t testing.TB, modified time.Time, records ...Record) *vulndb.Snapshot {
	t.Helper()
	return Next(t, nil, modified, modified, records...)
}

// Next returns a snapshot that follows previous, which may be nil. New records are first seen at checked.
func Next(t testing.TB, previous *vulndb.Snapshot, modified, checked time.Time, records ...Record) *vulndb.Snapshot {
	t.Helper()
	b := vulndb.NewBuilder(previous, checked)
	for _, r := range records {
		if err := b.Add(r.JSON(), modified); err != nil {
			t.Fatalf("record %s: %v", r.ID, err)
		}
	}
	d, err := b.Database(vulndb.Source{Name: SourceName, Modified: modified})
	if err != nil {
		t.Fatal(err)
	}
	s, err := vulndb.Supersede(vulndb.Meta{}, checked, []*vulndb.Database{d})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Dir writes records to a new directory and returns its path.
func Dir(t testing.TB, records ...Record) string {
	t.Helper()
	dir := t.TempDir()
	Write(t, dir, records...)
	return dir
}

// Write writes each record to dir/ID.json.
func Write(t testing.TB, dir string, records ...Record) {
	t.Helper()
	for _, r := range records {
		if err := os.WriteFile(filepath.Join(dir, r.ID+".json"), r.JSON(), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// FileURL returns the --vulndb source for a directory.
func FileURL(dir string) string {
	return "file:///" + strings.TrimPrefix(filepath.ToSlash(dir), "/")
}

// Zip returns a zip file with each record at prefix+ID+".json".
func Zip(prefix string, records ...Record) []byte {
	var buf bytes.Buffer
	z := zip.NewWriter(&buf)
	for _, r := range records {
		w, err := z.Create(prefix + r.ID + ".json")
		if err == nil {
			_, err = w.Write(r.JSON())
		}
		if err != nil {
			panic(err)
		}
	}
	if err := z.Close(); err != nil {
		panic(err)
	}
	return buf.Bytes()
}

// Server is a database that serves index/db.json and vulndb.zip. The zero Server is a handler that
// returns 503 until Set is called.
type Server struct {
	// URL is set by NewServer.
	URL string

	mu                  sync.Mutex
	modified            time.Time
	zip                 []byte
	requests, downloads int
}

// NewServer starts a Server on the loopback interface for the duration of a test.
func NewServer(t testing.TB, modified time.Time, records ...Record) *Server {
	t.Helper()
	s := &Server{}
	s.Set(modified, records...)
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.URL = server.URL
	return s
}

// Set replaces the database.
func (s *Server) Set(modified time.Time, records ...Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.modified, s.zip = modified, Zip("ID/", records...)
}

// Fail makes the server return 503 until the next Set.
func (s *Server) Fail() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.zip = nil
}

// Requests returns the number of all requests, and of successful requests for vulndb.zip.
func (s *Server) Requests() (all, downloads int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.requests, s.downloads
}

// ServeHTTP implements [http.Handler].
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	switch {
	case s.zip == nil:
		http.Error(w, "unavailable", http.StatusServiceUnavailable)
	case r.URL.Path == "/index/db.json":
		w.Write([]byte(`{"modified":"` + s.modified.UTC().Format(time.RFC3339Nano) + `"}`))
	case r.URL.Path == "/vulndb.zip":
		s.downloads++
		w.Write(s.zip)
	default:
		http.NotFound(w, r)
	}
}
