package fill

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/route"
)

// noStorage keeps none of a checksum database's files.
type noStorage struct{}

func (noStorage) ReadFile(context.Context, string) ([]byte, error)                  { return nil, fs.ErrNotExist }
func (noStorage) WriteFile(context.Context, string, []byte, cacheapi.Options) error { return nil }
func (noStorage) Head(string) ([]byte, error)                                       { return nil, nil }
func (noStorage) SetHead(string, []byte) error                                      { return nil }

// newDatabase returns a checksum database that has the files with our go.mod. Its requests return failure, if set, for the given time.
func newDatabase(t *testing.T, failure error, lasting time.Duration) *sumdb.DB {
	t.Helper()
	server := upstreamtest.NewUnstarted(t, upstreamtest.Module{Path: zipFile.Path, Version: zipFile.Version, Files: map[string]string{"go.mod": ours}})
	spec, err := sumdb.ParseSpec(server.SumdbKey())
	if err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	fetch := func(ctx context.Context, file target.Target, _ cacheapi.Options) ([]byte, error) {
		if failure != nil && time.Since(start) < lasting {
			return nil, failure
		}
		w := httptest.NewRecorder()
		server.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/"+file.String(), nil))
		return w.Body.Bytes(), nil
	}
	db, err := sumdb.New(sumdb.Config{Spec: spec, Fetch: fetch, Files: noStorage{}, Heads: noStorage{}})
	if err != nil {
		t.Fatal(err)
	}
	return db
}

var (
	errNoRecord     = &cacheapi.Error{Reason: cacheapi.NotFound}
	errDatabaseDown = &cacheapi.Error{Reason: cacheapi.Broken, Source: "database"}
)

func TestPublicFileNeedsItsRecordAndOnlyAFetchedOneWaitsForIt(t *testing.T) {
	t.Parallel()
	fetched, imported := &route.Supply{Source: cacheapi.Upstream}, &route.Supply{Source: cacheapi.Upstream, Imported: true}
	for name, tt := range map[string]struct {
		file     target.Target
		goMod    string
		from     *route.Supply
		imported *cacheapi.Import
		failure  error
		lasting  time.Duration
		want     string
	}{
		"zip":                  {zipFile, ours, fetched, nil, nil, 0, accepted},
		".mod":                 {modFile, ours, fetched, nil, nil, 0, accepted},
		"other zip":            {zipFile, theirs, fetched, nil, nil, 0, mismatch},
		"other .mod":           {modFile, theirs, fetched, nil, nil, 0, mismatch},
		"other imported zip":   {zipFile, theirs, imported, &cacheapi.Import{}, nil, 0, mismatch},
		"database down":        {zipFile, ours, fetched, nil, errDatabaseDown, time.Second, broken},
		"late record":          {zipFile, ours, fetched, nil, errNoRecord, 10 * time.Second, accepted},
		"late, other zip":      {zipFile, theirs, fetched, nil, errNoRecord, time.Second, mismatch},
		"no record":            {zipFile, ours, fetched, nil, errNoRecord, time.Minute, broken},
		"late, archived":       {zipFile, ours, &route.Supply{Source: cacheapi.Archive}, nil, errNoRecord, time.Second, broken},
		"late, forwarded":      {zipFile, ours, route.NodeSupply(&cacheapi.Object{Source: cacheapi.Upstream}), nil, errNoRecord, time.Second, broken},
		"fetched .info":        {infoFile, ours, fetched, nil, errNoRecord, time.Minute, accepted},
		"imported .info":       {infoFile, ours, imported, &cacheapi.Import{}, nil, 0, accepted},
		"late, imported .info": {infoFile, ours, imported, &cacheapi.Import{}, errNoRecord, time.Second, broken},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := world{public: true}.operation(t)
			f.Database, f.options.Import = newDatabase(t, tt.failure, tt.lasting), tt.imported
			_, h1 := contentOf(tt.file, tt.goMod)
			verified := tt.want == accepted && tt.file != infoFile
			if proof, err := f.check(t.Context(), tt.file, tt.from, h1); verdictOf(err) != tt.want || proof.Verified != verified {
				t.Errorf("%s: got %+v, %v, want %s", name, proof, err, tt.want)
			}
			if confirmed, err := f.Vet(t.Context(), tt.file, h1); confirmed != verified {
				t.Errorf("%s: Vet returned %t, %v", name, confirmed, err)
			}
		})
	}
}

func TestMissingRecordIsAwaitedOnceAndNoWaitEndsInAcceptance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, db := world{}.operation(t), newDatabase(t, errNoRecord, time.Hour)
		for _, tt := range []struct{ timeout, want time.Duration }{{2 * time.Second, 2 * time.Second}, {time.Minute, 11 * time.Second}, {time.Minute, 0}} {
			ctx, cancel := context.WithTimeout(t.Context(), tt.timeout)
			start := time.Now()
			if err := f.checkDatabase(ctx, db, zipFile, &route.Supply{Source: cacheapi.Upstream}, "h1:a"); err == nil || time.Since(start) != tt.want {
				t.Errorf("got %v after %v, want an error after %v", err, time.Since(start), tt.want)
			}
			cancel()
		}
	})
}

func TestSourceIsNotBlamedForAFaultOfTheTransferOrTheChecksumDatabase(t *testing.T) {
	t.Parallel()
	f := world{}.operation(t)
	if !f.isWrongContent(&cacheapi.Error{Reason: cacheapi.Mismatch}) {
		t.Error("without a database, a mismatch is not wrong content")
	}
	f.Database = newDatabase(t, nil, 0)
	for name, tt := range map[string]struct {
		err  cacheapi.Error
		want bool
	}{
		"wrong hash":      {cacheapi.Error{Reason: cacheapi.Mismatch, Source: f.Database.Name(), Err: cacheapi.ErrWrongHash}, true},
		"moved tag":       {cacheapi.Error{Reason: cacheapi.Mismatch, Source: "direct"}, true},
		"malformed":       {cacheapi.Error{Reason: cacheapi.Broken}, true},
		"forked database": {cacheapi.Error{Reason: cacheapi.Mismatch, Source: f.Database.Name()}, false},
		"no record":       {cacheapi.Error{Reason: cacheapi.Broken, MissingProof: cacheapi.MissingProof{Part: cacheapi.ProofUnknownVersion}}, false},
		"truncated":       {cacheapi.Error{Reason: cacheapi.Broken, Source: "proxy"}, false},
		"timeout":         {cacheapi.Error{Reason: cacheapi.Slow}, false},
		"node down":       {cacheapi.Error{Reason: cacheapi.Busy}, false},
		"disk error":      {cacheapi.Error{Reason: cacheapi.Internal}, false},
	} {
		if got := f.isWrongContent(&tt.err); got != tt.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func fileWith(t *testing.T, data []byte) *os.File {
	t.Helper()
	f, err := os.CreateTemp(t.TempDir(), "")
	if err == nil {
		_, err = f.WriteAt(data, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

func TestEmptyZipOfAProxyIsAcceptedOnlyIfTheVersionHasNoGoMod(t *testing.T) {
	t.Parallel()
	proxy := route.Supply{Source: cacheapi.Upstream, Name: "proxy", Close: func() error { return nil }}
	for name, tt := range map[string]struct {
		entry, goMod string
		from         route.Supply
		imported     *cacheapi.Import
		want         string
	}{
		"one file":         {"a.go", ours, proxy, nil, accepted},
		"only a directory": {"dir/", ours, proxy, nil, broken},
		"unknown .mod":     {"", "", proxy, nil, broken},
		"generated .mod":   {"", "module a.b/c\n", proxy, nil, accepted},
		"import":           {"", ours, route.Supply{Source: cacheapi.Upstream, Imported: true}, &cacheapi.Import{}, accepted},
		"repository":       {"", ours, route.Supply{Source: cacheapi.Upstream, Name: "direct"}, nil, accepted},
		"archive":          {"", ours, route.Supply{Source: cacheapi.Archive}, nil, accepted},
		"coordinator":      {"", ours, *route.NodeSupply(&cacheapi.Object{Source: cacheapi.Upstream}), nil, accepted},
	} {
		var data bytes.Buffer
		w := zip.NewWriter(&data)
		_, err := w.Create("a.b/c@v1.0.0/" + tt.entry)
		if err := errors.Join(err, w.Close()); err != nil {
			t.Fatal(err)
		}
		z := zipFill{fills: world{upstream: files{modFile: tt.goMod}}.operation(t), target: zipFile, file: fileWith(t, data.Bytes()), written: int64(data.Len())}
		z.fills.options.Import = tt.imported
		if err := z.checkNotEmpty(t.Context(), &tt.from); verdictOf(err) != tt.want {
			t.Errorf("%s: got %v, want %s", name, err, tt.want)
		}
	}
}

func TestPublicZipFromVersionControlIsWithheldUntilItIsVerified(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		source                     string
		public, database, withheld bool
	}{
		"public":      {"direct", true, true, true},
		"private":     {"direct", false, true, false},
		"no database": {"direct", true, false, false},
		"proxy":       {"proxy.test", true, true, false},
	} {
		f := world{public: tt.public}.operation(t)
		if tt.database {
			f.Database = newDatabase(t, nil, 0)
		}
		_ = f.useResponse(zipFile, &upstream.Response{Source: tt.source, Body: http.NoBody}, "", func(s *route.Supply) error {
			unverified := state{written: 2 * withheldBytes, suspect: s.Suspect}
			if got := unverified.readable(); (got == 0) != tt.withheld {
				t.Errorf("%s: clients can read %d bytes, want none: %v", name, got, tt.withheld)
			}
			return nil
		})
	}
}
