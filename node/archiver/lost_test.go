package archiver

import (
	"context"
	"iter"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/store"
)

// cacheAndLose caches and archives privateLib, and deletes the named files from the archive.
func (s *testNode) cacheAndLose(names ...string) {
	s.t.Helper()
	s.upstream.texts.Store(privateLib.Path, "cached")
	for _, name := range []string{libZip, libFiles + ".mod", libFiles + ".info"} {
		s.wantText(name, "")
	}
	time.Sleep(time.Minute)
	for _, name := range names {
		s.must(os.Remove(filepath.Join(s.dir, name)))
	}
}

func TestFilesThatTheArchiveHasLostAreWrittenAgainAfterTheNextListing(t *testing.T) {
	t.Parallel()
	for _, lost := range [][]string{{libZip}, {libFiles + ".info"}, {libZip, libFiles + ".mod", libFiles + ".info", "corp.test/lib/@v/list"}} {
		withTestNode(t, func(s *testNode) {
			s.cacheAndLose(lost...)
			s.keeper.fetched.Add(libZip, int64(len(zipOf(privateLib, "cached")))) // as after a read from the archive
			time.Sleep(minScanInterval)
			for _, name := range lost {
				if _, err := os.Stat(filepath.Join(s.dir, name)); err != nil {
					t.Errorf("after the loss of %q: %v", lost, err)
				}
			}
			if !s.disk.IsArchived(lost[0]) {
				t.Errorf("%s is still pending", lost[0])
			}
		})
	}
}

func TestOnlyACompleteListingMakesALostFilePending(t *testing.T) {
	t.Parallel()
	withTestNode(t, func(s *testNode) {
		s.cacheAndLose(libZip)
		s.outage()
		time.Sleep(minScanInterval)
		if !s.disk.IsArchived(libZip) {
			t.Error("a failed listing removed a mark")
		}
		s.archive.Is(func(op, _ string) error {
			if op == "create" {
				return errSlowDown
			}
			return nil
		})
		time.Sleep(minScanInterval)
		if s.disk.IsArchived(libZip) || !s.disk.IsArchived(libFiles+".mod") || s.keeper.State().Objects != 1 {
			t.Errorf("state is %+v, want only the zip to be pending", s.keeper.State())
		}
	})
}

// countingDisk counts the pages of marks that are read.
type countingDisk struct {
	Disk

	pages atomic.Int64
}

func (d *countingDisk) Marked(from string, limit int) ([]store.Entry, string, error) {
	d.pages.Add(1)
	return d.Disk.Marked(from, limit)
}

func TestListingReadsTheMarksOnlyIfAFileIsMissing(t *testing.T) {
	t.Parallel()
	for _, lost := range [][]string{nil, {libZip}} {
		withTestNode(t, func(s *testNode) {
			s.cacheAndLose(lost...)
			synctest.Wait()
			disk := &countingDisk{Disk: s.keeper.cfg.Disk}
			s.keeper.cfg.Disk = disk
			_, err := s.keeper.scan(s.t.Context())
			s.must(err)
			if got := disk.pages.Load(); (got > 0) != (lost != nil) {
				t.Errorf("after the loss of %q, %d pages were read", lost, got)
			}
		})
	}
}

// lateListing calls during after the last file of each listing of the whole archive.
type lateListing struct {
	archive.Store

	during func()
}

func (l lateListing) List(ctx context.Context, prefix, after string) iter.Seq2[archive.Info, error] {
	return func(yield func(archive.Info, error) bool) {
		l.Store.List(ctx, prefix, after)(yield)
		if prefix == "" {
			l.during()
		}
	}
}

func TestFilesWrittenOrPurgedDuringAListingAreNotLost(t *testing.T) {
	t.Parallel()
	for _, purged := range []bool{false, true} {
		withTestNode(t, func(s *testNode) {
			during := func() { s.cacheAndLose() }
			if purged {
				s.cacheAndLose(libZip)
				during = func() { s.writeTombstones(false) }
			}
			s.stop()
			s.archive.Store = lateListing{s.archive.Store, func() {
				time.Sleep(time.Second) // until start has returned
				during()
				s.outage() // keeps any queued file in the queue
			}}
			s.start()
			time.Sleep(2 * time.Minute)
			synctest.Wait()
			if state := s.keeper.State(); state.Objects != 0 || (!purged && !s.disk.IsArchived(libZip)) {
				t.Errorf("purged=%v: state is %+v, want no pending files", purged, state)
			}
		})
	}
}

func TestPublishedVersionThatIsGoneEverywhereIsReportedUntilItIsBackOrPurged(t *testing.T) {
	t.Parallel()
	for name, resolve := range map[string]func(s *testNode, zip []byte){
		"restored": func(s *testNode, zip []byte) { s.must(os.WriteFile(filepath.Join(s.dir, libZip), zip, 0o600)) },
		"purged":   func(s *testNode, _ []byte) { s.writeTombstones(false) },
	} {
		withTestNode(t, func(s *testNode) {
			wantBad := func(want int, when string) {
				t.Helper()
				if state := s.keeper.State(); state.BadFiles != want {
					t.Fatalf("%s, %s: state is %+v", name, when, state)
				}
			}
			s.archiveOnly()
			time.Sleep(minScanInterval + time.Second)
			wantBad(0, "before the loss")
			for _, name := range []string{libZip, libFiles + ".mod", libFiles + ".info"} {
				s.must(os.Remove(filepath.Join(s.dir, name)))
			}
			time.Sleep(minScanInterval)
			wantBad(1, "after a listing")
			s.stop()
			s.start()
			time.Sleep(2*minScanInterval + time.Second)
			wantBad(1, "after a restart")
			resolve(s, zipOf(privateLib, "archived"))
			time.Sleep(damageInterval)
			wantBad(0, "afterwards")
		})
	}
}
