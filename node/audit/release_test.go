package audit_test

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/audit"
)

const keptPrefix = "example.com/m/@v/v1.0.0"

// fileSource serves the files of one version by extension.
type fileSource struct {
	mu             sync.Mutex
	files          map[string][]byte
	err            error
	requests, read int
}

func (s *fileSource) Fetch(_ context.Context, t target.Target, _ upstream.Validators, _ cacheapi.Options) (*upstream.Response, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	data, ok := s.files[strings.TrimPrefix(t.String(), keptPrefix)]
	if !ok || s.err != nil {
		return nil, cmp.Or[error](s.err, &cacheapi.Error{Reason: cacheapi.NotFound})
	}
	return &upstream.Response{Size: int64(len(data)), Body: io.NopCloser(io.TeeReader(bytes.NewReader(data), s))}, nil
}

// Write counts the bytes that were read.
func (s *fileSource) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.read += len(p)
	return len(p), nil
}

func moduleFiles(t *testing.T, commit, code string) map[string][]byte {
	t.Helper()
	m := upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0", Commit: commit, Pad: 1 << 20, Files: map[string]string{"go.mod": "module example.com/m\n", "m.go": code}}
	files := map[string][]byte{}
	for _, ext := range []string{".info", ".mod", ".zip"} {
		var err error
		if files[ext], err = m.File(ext); err != nil {
			t.Fatal(err)
		}
	}
	return files
}

// runReleaser keeps some files, and runs a Releaser on them until the test ends.
func runReleaser(t *testing.T, files map[string][]byte, verified, imported bool, source *fileSource) (isKept func() bool) {
	t.Helper()
	disk, err := store.OpenDisk(store.DiskConfig{Dir: t.TempDir()})
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(err)
	for ext, data := range files {
		var proof store.Proof
		if hash := map[string]func([]byte) (string, error){".mod": upstreamtest.HashMod, ".zip": upstreamtest.HashZip}[ext]; hash != nil {
			proof.H1, err = hash(data)
			proof.Verified = verified
			must(err)
		}
		p, err := disk.Create(keptPrefix + ext)
		must(err)
		_, _ = p.Write(data) // Commit reports a failure
		_, err = p.Commit(proof)
		must(err)
	}
	_, err = disk.Keep(t.Context(), keptPrefix+".mod", store.KeepMark{Since: time.Now().UnixNano(), Imported: imported})
	must(err)
	var running sync.WaitGroup
	running.Go(func() {
		_ = (&audit.Releaser{Disk: disk, Source: source, Verifier: verify.New(1), Logger: slog.New(slog.DiscardHandler)}).Run(t.Context())
	})
	t.Cleanup(func() {
		running.Wait()
		must(disk.Close())
	})
	return func() bool { return !disk.KeepMark(keptPrefix + ".mod").IsZero() }
}

func TestVersionIsReleasedOnlyIfASourceServesAllItsFiles(t *testing.T) {
	t.Parallel()
	original, changed := moduleFiles(t, "aaaa", "package m // 1\n"), moduleFiles(t, "bbbb", "package m // 2\n")
	with := func(ext string, data []byte) map[string][]byte {
		files := map[string][]byte{".info": original[".info"], ".mod": original[".mod"], ".zip": original[".zip"], ext: data}
		if data == nil {
			delete(files, ext)
		}
		return files
	}
	commented := append(bytes.Clone(original[".zip"][:len(original[".zip"])-2]), 1, 0, 'x') // the same files
	for _, test := range []struct {
		name                   string
		stored, served         map[string][]byte
		unverified, auditFound bool
		wantKept               bool
	}{
		{name: "unchanged", stored: original, served: original},
		{name: "lone go.mod", stored: map[string][]byte{".mod": original[".mod"]}, served: with(".zip", nil)},
		{name: "other zip with the same files", stored: original, served: with(".zip", commented)},
		{name: "restored after an audit", stored: original, served: original, unverified: true, auditFound: true},
		{name: "withdrawn", stored: original, wantKept: true},
		{name: "zip is missing", stored: original, served: with(".zip", nil), wantKept: true},
		{name: "zip has changed", stored: original, served: with(".zip", changed[".zip"]), wantKept: true},
		{name: "go.mod has changed", stored: original, served: with(".mod", []byte("module example.com/m\ngo 1.22\n")), wantKept: true},
		{name: "tag has moved", stored: original, served: with(".info", changed[".info"]), wantKept: true},
		{name: "unverified import", stored: original, served: original, unverified: true, wantKept: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				source := &fileSource{files: test.served}
				isKept := runReleaser(t, test.stored, !test.unverified, !test.auditFound, source)
				time.Sleep(time.Minute)
				synctest.Wait()
				if isKept() != test.wantKept {
					t.Errorf("kept: %v", isKept())
				}
				if test.unverified && !test.auditFound && source.requests > 0 {
					t.Errorf("%d requests for a version that stays anyway", source.requests)
				}
			})
		})
	}
}

func TestReleaseBacksOffDuringAnOutageAndThenReadsOnlyTheStartOfAZip(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		files := moduleFiles(t, "aaaa", "package m\n")
		source := &fileSource{files: files, err: &cacheapi.Error{Reason: cacheapi.Broken}}
		isKept := runReleaser(t, files, true, true, source)
		time.Sleep(time.Hour)
		source.mu.Lock()
		if source.err = nil; !isKept() || source.requests > 8 {
			t.Errorf("in the outage: kept: %v, after %d requests", isKept(), source.requests)
		}
		source.mu.Unlock()
		time.Sleep(time.Hour)
		synctest.Wait()
		if isKept() || source.read > len(files[".zip"])/4 {
			t.Errorf("after the outage: kept: %v, after reading %d bytes", isKept(), source.read)
		}
	})
}
