package vulndb

import (
	"fmt"
	"testing"
	"time"
)

func TestOnlyReviewedRecordsNameFixes(t *testing.T) {
	t.Parallel()
	now := time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)
	b := NewBuilder(nil, now)
	for _, r := range []struct{ id, path, extra string }{
		{"GO-2024-0001", "example.com/reviewed", ""},
		{"GO-2024-0002", "example.com/unreviewed", `"database_specific": {"review_status": "UNREVIEWED"},`},
		{"GO-2024-0003", "example.com/withdrawn", `"withdrawn": "2000-01-01T00:00:00Z",`},
		{"MAL-2024-0004", "example.com/malware", ""},
		{"GO-2024-0005", "stdlib", ""},
	} {
		doc := fmt.Sprintf(`{"id": %q, %s "affected": [{"package": {"ecosystem": "Go", "name": %q},
			"ranges": [{"type": "SEMVER", "events": [{"introduced": "0"}, {"fixed": "1.22.3"}]}]}]}`, r.id, r.extra, r.path)
		if err := b.Add([]byte(doc), now); err != nil {
			t.Fatal(err)
		}
	}
	db, err := b.Database(Source{Name: "test", Modified: now})
	if err != nil {
		t.Fatal(err)
	}
	s, err := Supersede(Meta{}, now, []*Database{db})
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		path, version string
		want          bool
	}{
		{"example.com/reviewed", "v1.22.3", true},
		{"example.com/reviewed", "v1.22.4", false},
		{"example.com/unreviewed", "v1.22.3", false},
		{"example.com/withdrawn", "v1.22.3", false},
		{"example.com/malware", "v1.22.3", false},
		{toolchainModule, "v0.0.1-go1.22.3.linux-amd64", true},
	} {
		if got := s.Fixes(tt.path, tt.version); got != tt.want {
			t.Errorf("Fixes(%s, %s) = %t", tt.path, tt.version, got)
		}
	}
}
