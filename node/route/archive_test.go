package route

import (
	"context"
	"io"
	"io/fs"
	"log/slog"
	"testing"
	"testing/iotest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/jobs"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// fakeArchive has the given texts and files. Any other read fails with err.
type fakeArchive struct {
	Archive

	texts    map[target.Kind]string
	files    []string
	err      error
	presence ringmodv1.ArchivePresence
	patient  int // reads
	refused  bool
}

func (a *fakeArchive) Open(_ context.Context, _ target.Target, patient bool) (*cacheapi.Object, error) {
	if patient {
		a.patient++
	}
	return &cacheapi.Object{H1: "h1:recorded", Body: io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF))}, a.err
}

func (a *fakeArchive) ReadText(_ context.Context, t target.Target, _ time.Time, _ bool) ([]byte, error) {
	if text, ok := a.texts[t.Kind]; ok {
		return []byte(text), nil
	}
	return nil, a.err
}

func (a *fakeArchive) Files(context.Context, string, time.Time, bool) ([]string, error) {
	return a.files, a.err
}

func (a *fakeArchive) Refuse(context.Context, target.Target, error) { a.refused = true }

func (a *fakeArchive) Presence(context.Context, target.Target) ringmodv1.ArchivePresence {
	return a.presence
}

type online struct{ Source }

func (online) Offline() bool { return false }

func (a *fakeArchive) routes() *Routes {
	return &Routes{Archive: a, Upstream: online{}, Jobs: jobs.New(1, refresh.New(), jobs.NewMetrics(nil), slog.New(slog.DiscardHandler))}
}

var archivedZip = target.MustParse("example.com/m/@v/v1.0.0.zip")

func TestFailedArchiveReadIsAnAbsenceOnlyWithProof(t *testing.T) {
	t.Parallel()
	const absent, present = ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_ABSENT, ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_POSSIBLE
	type outcome struct {
		absent, absentByCatalogs bool
		public, private          bool // upstream may supply such a file
		h1                       string
		retries                  int
	}
	for name, tt := range map[string]struct {
		err      error
		catalogs ringmodv1.ArchivePresence
		want     outcome
	}{
		"not archived":           {fs.ErrNotExist, 0, outcome{absent: true, absentByCatalogs: true, public: true, private: true}},
		"down, never archived":   {ErrArchiveDown, absent, outcome{absentByCatalogs: true, public: true, private: true}},
		"error, never archived":  {io.EOF, absent, outcome{absentByCatalogs: true, public: true, private: true, retries: 1}},
		"down, no catalogs":      {ErrArchiveDown, 0, outcome{public: true, retries: 1}},
		"down, archived":         {ErrArchiveDown, present, outcome{retries: 1}},
		"damaged":                {&DamagedError{}, absent, outcome{public: true}},
		"damaged, with a record": {&DamagedError{H1: "h1:a"}, absent, outcome{public: true, private: true, h1: "h1:a"}},
	} {
		ctx, a := t.Context(), &fakeArchive{err: tt.err, presence: tt.catalogs}
		read := a.routes().ReadArchive(ctx, archivedZip, nil)
		for range 2 {
			if read.Retry(ctx, true) {
				t.Errorf("%s: the read is done", name)
			}
		}
		got := outcome{absent: read.Result(ctx, false) == nil, absentByCatalogs: read.Result(ctx, true) == nil, retries: a.patient}
		_, got.public = read.AllowsUpstream(ctx, false)
		got.h1, got.private = read.AllowsUpstream(ctx, true)
		if got != tt.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tt.want)
		}
	}
}

func TestArchivedFileIsDamagedOnlyIfItsContentIsInvalid(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		err           error
		done, damaged bool
	}{
		"valid":            {nil, true, false},
		"local disk error": {fault.ErrDisk, true, false},
		"malformed":        {&cacheapi.Error{Reason: cacheapi.Broken}, false, true},
		"wrong hash":       {(&Supply{H1: "h1:recorded"}).Check(archivedZip, "h1:other"), false, true},
		"database down":    {&cacheapi.Error{Reason: cacheapi.Broken, Source: "sumdb"}, false, false},
		"no proof offline": {&cacheapi.Error{Reason: cacheapi.NotCached}, false, false},
		"other error":      {io.EOF, false, false},
	} {
		a := &fakeArchive{}
		read := a.routes().ReadArchive(t.Context(), archivedZip, func(s *Supply) error {
			if s.H1 != "h1:recorded" {
				t.Errorf("%s: the required hash is %q", name, s.H1)
			}
			return tt.err
		})
		if read.Done != tt.done || a.refused != tt.damaged || (read.damage() != nil) != tt.damaged {
			t.Errorf("%s: done %t, refused %t, error %v", name, read.Done, a.refused, read.Err)
		}
		if read.Absent(t.Context(), true) || cacheapi.ReasonOf(read.Result(t.Context(), true)).Absent() {
			t.Errorf("%s: the file counts as absent", name)
		}
	}
}

func TestArchivedVersionsAreUnknownIfANeededReadFails(t *testing.T) {
	t.Parallel()
	tagged := map[target.Kind]string{target.List: "v1.0.0\n"}
	for name, tt := range map[string]struct {
		file    string
		archive fakeArchive
		want    string
	}{
		"no module":             {"@v/list", fakeArchive{err: fs.ErrNotExist}, "absent"},
		"down":                  {"@v/list", fakeArchive{err: ErrArchiveDown}, "unknown"},
		"damaged list":          {"@v/list", fakeArchive{texts: map[target.Kind]string{target.List: "<html>"}}, "unknown"},
		"only a pseudo-version": {"@v/list", fakeArchive{texts: map[target.Kind]string{target.List: "", target.Latest: `{"Version":"v0.0.0-20260101000000-0123456789ab"}`}}, "found"},
		"list suffices":         {"@v/list", fakeArchive{texts: tagged, err: ErrArchiveDown}, "found"},
		"@latest is unreadable": {"@latest", fakeArchive{texts: tagged, err: ErrArchiveDown}, "unknown"},
		"query needs all files": {"@v/0123456.info", fakeArchive{texts: tagged, err: ErrArchiveDown}, "unknown"},
		"only a file":           {"@v/0123456.info", fakeArchive{texts: map[target.Kind]string{target.List: ""}, files: []string{archivedZip.String()}}, "found"},
	} {
		read := tt.archive.routes().ReadArchiveVersions(t.Context(), target.MustParse("example.com/m/"+tt.file), true, resolve.Inventory{})
		if read.Done != (tt.want == "found") || read.Absent(t.Context(), true) != (tt.want == "absent") {
			t.Errorf("%s: got %t, %v, want %s", name, read.Done, read.Err, tt.want)
		}
	}
}

func TestInterruptedReadDoesNotMarkAnArchivedFileAsDamaged(t *testing.T) {
	t.Parallel()
	a := &fakeArchive{}
	read := a.routes().ReadArchive(t.Context(), archivedZip, func(s *Supply) error {
		_, err := io.ReadAll(s.Body)
		return &cacheapi.Error{Reason: cacheapi.Broken, Err: err}
	})
	if read.Done || a.refused || read.Absent(t.Context(), true) {
		t.Errorf("done %t, refused %t, error %v", read.Done, a.refused, read.Err)
	}
}

func (a *fakeArchive) Hash(context.Context, target.Target) (string, error) {
	return "h1:recorded", a.err
}

func TestArchiveDeterminesTheContentOfAZipAndModButNotOfAnInfo(t *testing.T) {
	t.Parallel()
	for kind, fixed := range map[target.Kind]bool{target.Zip: true, target.Mod: true, target.Info: false} {
		file, _ := archivedZip.Sibling(kind)
		r := (&fakeArchive{err: &DamagedError{}}).routes()
		_, replaceable := r.ReadArchive(t.Context(), file, nil).AllowsUpstream(t.Context(), true)
		if _, err := r.ArchivedHash(t.Context(), file); (err != nil) != fixed || replaceable == fixed {
			t.Errorf("damaged %v: replaceable = %t, %v", kind, replaceable, err)
		}
	}
}

// unlistedArchive has files, but no version list.
type unlistedArchive struct{ *fakeArchive }

func (unlistedArchive) ReadText(context.Context, target.Target, time.Time, bool) ([]byte, error) {
	return nil, fs.ErrNotExist
}

type offlineSource struct{ Source }

func (offlineSource) Offline() bool { return true }

func TestUnlistedModuleIsAbsentOfflineOnlyIfItHasNoArchivedFiles(t *testing.T) {
	t.Parallel()
	for want, a := range map[string]*fakeArchive{"absent": {}, "found": {files: []string{archivedZip.String()}}, "unknown": {err: ErrArchiveDown}} {
		r := a.routes()
		r.Archive, r.Upstream = unlistedArchive{a}, offlineSource{}
		read := r.ReadArchiveVersions(t.Context(), target.MustParse("example.com/m/@v/list"), true, resolve.Inventory{})
		if read.Done != (want == "found") || read.Absent(t.Context(), true) != (want == "absent") {
			t.Errorf("got %t, %v, want %s", read.Done, read.Err, want)
		}
	}
}
