package document

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
)

func newArchived(t *testing.T) *Archived {
	t.Helper()
	files, err := archive.Open(archive.Config{URL: "file://" + t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	return &Archived{store: files}
}

func TestArchivedResponseStandsInOnlyForAMissingOneAndIsNeverFresh(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		file, own, archived, want string
		age                       time.Duration
	}{
		"new list":    {"@v/list", "", inArchive, inArchive, 0},
		"old @latest": {"@latest", "", inArchive, inArchive, time.Hour},
		"own copy":    {"@latest", onDisk, inArchive, onDisk, 0},
		"damaged":     {"@v/list", "", "<html>", "", 0},
		"branch":      {"@v/main.info", "", inArchive, "", 0},
	} {
		d, file := documentsWithVersion(t), target.MustParse("example.com/m/"+tt.file)
		d.Archived, d.Routes.Archive = newArchived(t), fallbackArchive{state: "version"}
		d.archive(t.Context(), file, decode(store.Document{Body: []byte(bodyWith(file, tt.archived)), Fetched: time.Now().Add(-tt.age)}))
		if tt.own != "" {
			putDocument(t, d, file.String(), bodyWith(file, tt.own), time.Hour)
		}
		r, err := d.withoutUpstream(t.Context(), cacheapi.Request{Target: file}, d.stored(t.Context(), file), errHanging)
		if served := tt.want != ""; (err == nil) != served || r.stale != served {
			t.Errorf("%s: got %+v, %v", name, r, err)
		}
		for _, got := range []document{r.document, d.stored(t.Context(), file), d.orArchived(t.Context(), file, r.document)} {
			if string(got.Body) != bodyWith(file, strings.Fields(tt.want)...) || time.Since(got.Fetched) < max(FreshFor, tt.age) {
				t.Errorf("%s: got %q of %v, want %q", name, got.Body, got.Fetched, tt.want)
			}
		}
	}
}

func TestArchivedListDeterminesTheLatestVersionDuringAnOutage(t *testing.T) {
	t.Parallel()
	for listed, want := range map[string]string{inArchive: inArchive, "v1.9.0": ""} {
		d := documentsWithVersion(t)
		d.Archived, d.Routes.Archive = newArchived(t), fallbackArchive{state: "version"}
		d.archive(t.Context(), target.MustParse("example.com/m/@v/list"), decode(store.Document{Body: []byte(listed + "\n"), Fetched: time.Now()}))
		r, err := d.withoutUpstream(t.Context(), cacheapi.Request{Target: target.MustParse("example.com/m/@latest")}, document{}, errHanging)
		if target.VersionOf(r.Body) != want || cacheapi.ReasonOf(err).Absent() {
			t.Errorf("with %s listed: got %q, %v", listed, r.Body, err)
		}
	}
}

func TestArchiveKeepsTheNewestResponseWithoutItsOrigin(t *testing.T) {
	t.Parallel()
	a, latest := newArchived(t), target.MustParse("example.com/m/@latest")
	for _, minor := range []int64{1, 3, 2} {
		if err := a.Put(t.Context(), latest, fmt.Appendf(nil, `{"Version":"v1.%d.0","Origin":{"URL":"secret"}}`, minor), time.Unix(minor, 0)); err != nil {
			t.Fatal(err)
		}
	}
	if got, fetched, err := a.Get(t.Context(), latest); string(got) != `{"Version":"v1.3.0"}` || fetched.Unix() != 3 || err != nil {
		t.Errorf("got %s, %v, %v", got, fetched, err)
	}
}

func TestCanceledComparisonWithOtherRegionsIsRepeated(t *testing.T) {
	t.Parallel()
	d, list := documentsWithVersion(t), target.MustParse("example.com/m/@v/list")
	old := decode(store.Document{Body: []byte("v1.0.0\n"), Fetched: time.Now().Add(-2 * time.Hour)})
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	d.Regions = fallbackCluster{c: fallbackCase{cluster: "version"}}
	d.newest(canceled, list, old)
	d.Regions = remoteList{body: onDisk + "\n"}
	if got := d.newest(t.Context(), list, old); string(got.Body) != onDisk+"\n" || time.Since(got.Fetched).Round(time.Hour) != time.Hour {
		t.Errorf("got %q of %v", got.Body, got.Fetched)
	}
}
