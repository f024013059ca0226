package vulnhttp_test

import (
	"context"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/gateway/vulnhttp"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
)

func TestLearnedPatternHidesEachTeamsRecordsFromTheOther(t *testing.T) {
	t.Parallel()
	records := []vulndbtest.Record{private, {ID: "CORP-2", Module: "corp.example/other"}}
	s, modules := vulndbtest.Snapshot(t, modified, records...), privacy.New("")
	h := vulnhttp.New(vulnhttp.Config{Private: modules, Snapshot: func(context.Context) (*vulndb.Snapshot, error) { return s, nil }})
	for _, learned := range []string{"", "corp.example"} {
		modules.Learn(learned)
		for i, own := range records {
			ctx := viewer.NewContext(t.Context(), viewer.Viewer{Admin: true, Read: []patterns.Set{{Include: own.Module}}})
			w := request(ctx, h, "GET", "index/vulns.json", "")
			if got := w.Body.String(); !strings.Contains(got, own.ID) || strings.Contains(got, records[1-i].ID) != (learned == "") {
				t.Errorf("patterns %q, reader of %s: got %s", learned, own.Module, got)
			}
			if got := w.Header().Get("Cache-Control"); learned != "" && !strings.HasPrefix(got, "private") {
				t.Errorf("reader of %s: Cache-Control is %q", own.Module, got)
			}
		}
	}
}
