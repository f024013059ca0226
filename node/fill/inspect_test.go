package fill

import (
	"archive/zip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/target"
)

// A zero timeout simulates a large zip on a slow machine. The timeout must limit only the checksum
// database lookup, not the hashing of the zip.
func TestInspectTimeoutDoesNotRejectAValidZip(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "v1.0.0.zip")
	f, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z := zip.NewWriter(f)
	w, err := z.Create("example.com/m@v1.0.0/go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write([]byte("module example.com/m\n")); err != nil {
		t.Fatal(err)
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	i := NewInspector(verify.New(1))
	i.lookupTimeout = 0
	if p, err := i.Inspect("example.com/m/@v/v1.0.0.zip", f); err != nil || p.H1 == "" {
		t.Errorf("got %q, %v, want the h1 of the valid zip", p.H1, err)
	}
}

func TestUnindexedFileIsVerifiedOrRejectedOnlyByARecordOfTheDatabase(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		goMod, private string
		failure        error
		kept, verified bool
	}{
		"same hash":     {ours, "", nil, true, true},
		"other hash":    {theirs, "", nil, false, false},
		"private":       {theirs, "a.b", nil, true, false},
		"database down": {ours, "", errDatabaseDown, true, false},
		"no record":     {ours, "", errNoRecord, true, false},
		"offline":       {ours, "", &cacheapi.Error{Reason: cacheapi.NotCached}, true, false},
	} {
		i := NewInspector(verify.New(1))
		i.Use([]*sumdb.DB{newDatabase(t, tt.failure, time.Hour)}, tt.private)
		for _, file := range []target.Target{zipFile, modFile} {
			data, h1 := contentOf(file, tt.goMod)
			if p, err := i.Inspect(file.String(), fileWith(t, data)); (err == nil) != tt.kept || (p.H1 == h1) != tt.kept || p.Verified != tt.verified {
				t.Errorf("%s, %s: got %+v, %v", name, file, p, err)
			}
		}
	}
}

func TestUnindexedFileOfAnyKindMustBeWellFormed(t *testing.T) {
	t.Parallel()
	zipData, _ := contentOf(zipFile, ours)
	for name, valid := range map[string]string{
		zipFile.String():                     string(zipData),
		modFile.String():                     ours,
		infoFile.String():                    `{"Version":"v1.0.0"}`,
		"sumdb/sum.test/supported":           "",
		"sumdb/sum.test/lookup/a.b/c@v1.0.0": "1\nrecord\n\nhead\n",
		"sumdb/sum.test/tile/8/0/000.p/1":    strings.Repeat("x", 32),
	} {
		for _, data := range []string{valid, "<!DOCTYPE html><html></html>"} {
			if p, err := NewInspector(verify.New(1)).Inspect(name, fileWith(t, []byte(data))); (err == nil) != (data == valid) || p.Verified {
				t.Errorf("%s with %.20q: got %+v, %v", name, data, p, err)
			}
		}
	}
}
