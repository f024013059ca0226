package archiver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

var libTargets = []string{libZip, libFiles + ".mod", libFiles + ".info", "corp.test/lib/@v/list", "corp.test/lib/@latest"}

func TestArchiveReadsAreRetriedAfterTransientErrors(t *testing.T) {
	t.Parallel()
	for _, failure := range []time.Duration{time.Millisecond, 5 * time.Second} {
		withTestNode(t, func(s *testNode) {
			s.archiveOnly()
			for _, name := range libTargets {
				until := time.Now().Add(failure)
				s.archive.Is(func(string, string) error {
					if time.Now().Before(until) {
						return errSlowDown
					}
					return nil
				})
				s.wantText(name, "")
				time.Sleep(time.Minute)
			}
		})
	}
}

func TestReadFailureDuringAnArchiveOutageIsNeitherCachedNorReportedAsNotFound(t *testing.T) {
	t.Parallel()
	for _, offline := range []bool{false, true} {
		withTestNode(t, func(s *testNode) {
			s.upstream.offline = offline
			s.archiveOnly()
			s.outage()
			for _, name := range libTargets {
				s.wantUnknown(name)
			}
			s.archive.Is(nil)
			for _, name := range libTargets {
				s.wantText(name, "")
			}
		})
	}
}

func TestOneFailingFileDoesNotMarkTheArchiveDown(t *testing.T) {
	t.Parallel()
	withTestNode(t, func(s *testNode) {
		s.archiveOnly()
		s.archive.Is(func(op, name string) error {
			if name == libZip || op == "list" {
				return errSlowDown
			}
			return nil
		})
		s.wantUnknown(libZip)
		_, _, _ = s.keeper.Matching(s.t.Context(), "corp.test/", true)
		if _, err := s.keeper.Open(s.t.Context(), target.MustParse(libFiles+".mod"), false); err != nil {
			t.Errorf("quick read of another file: %v", err)
		}
		if state := s.keeper.State(); state.Trouble != "" || state.BadFiles != 1 {
			t.Errorf("state is %+v, want one bad file and no outage", state)
		}
	})
}

func TestNodeCatalogsConfirmThatAFileIsNotArchivedWhileTheArchiveIsDown(t *testing.T) {
	t.Parallel()
	withTestNode(t, func(s *testNode) {
		s.archiveOnly()
		s.upstream.texts.Store("example.com/m", "public")
		s.upstream.texts.Store("corp.test/new", "private")
		s.outage()
		s.stop()
		s.start() // the node's catalog of archived names survives the restart
		time.Sleep(probeInterval)
		start := time.Now()
		s.wantText("example.com/m/@v/v1.0.0.zip", "public")
		s.wantText("corp.test/new/@v/v1.0.0.zip", "private")
		s.wantAbsent("example.com/m/pkg/@v/list")
		s.wantAbsent("example.com/m/pkg/@v/v1.0.0.info")
		if waited := time.Since(start); waited > 0 {
			t.Errorf("requests waited %v for an archive that is known to be down", waited)
		}
		s.wantUnknown(libZip)

		for i, presence := range []ringmodv1.ArchivePresence{ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_POSSIBLE, ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_UNSPECIFIED} {
			s.peers = []ringmodv1.ArchivePresence{ringmodv1.ArchivePresence_ARCHIVE_PRESENCE_ABSENT, presence}
			s.wantUnknown(fmt.Sprintf("example.com/other%d/@v/list", i))
		}
		s.peers = nil
		s.replaceDisk() // the new catalog lacks a complete listing of the archive, so it cannot confirm absence
		s.wantUnknown("example.com/m/pkg/@v/list")
		s.wantUnknown("corp.test/new/@v/v1.0.0.zip")
		s.wantText("example.com/m/@v/v1.0.0.zip", "public")
	})
}

func TestArchivedContentIsPreferredToChangedUpstreamContent(t *testing.T) {
	t.Parallel()
	withTestNode(t, func(s *testNode) {
		s.archiveOnly()
		s.upstream.texts.Store(privateLib.Path, "moved")
		s.outage()
		s.wantUnknown(libZip)
		s.archive.Is(func(string, string) error { time.Sleep(2 * quickTimeout); return nil })
		time.Sleep(time.Minute)
		s.wantText(libFiles+".mod", "archived")
		s.archive.Is(nil)
		time.Sleep(time.Minute)
	})
}

func TestCachedCopyThatDiffersFromTheArchiveIsReplacedAndReported(t *testing.T) {
	t.Parallel()
	withTestNode(t, func(s *testNode) {
		s.upstream.texts.Store(privateLib.Path, "cached__")
		s.wantText(libZip, "cached__")
		_, err := s.archive.Create(s.t.Context(), libZip, archive.Bytes(zipOf(privateLib, "archived"))) // same size as the cached zip, so only the hash differs
		s.must(err)
		time.Sleep(time.Minute)
		s.wantText(libZip, "archived")
		if state := s.keeper.State(); state.BadFiles != 1 {
			t.Errorf("state is %+v, want the conflict", state)
		}
	})
}

func TestDamagedFileIsRepairedOnlyWithItsOriginalContent(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(path string) error{
		libZip:             func(path string) error { return os.Truncate(path, 100) },
		libFiles + ".mod":  func(path string) error { return os.Truncate(path, int64(len("module corp.test/lib\n"))) },
		libFiles + ".zip ": os.Remove,
	} {
		name = strings.TrimSpace(name)
		withTestNode(t, func(s *testNode) {
			s.archiveOnly()
			s.must(damage(filepath.Join(s.dir, name)))
			s.wantUnknown(name)
			if state := s.keeper.State(); state.BadFiles != 1 {
				t.Errorf("%s: state is %+v, want one bad file", name, state)
			}
			if outcome, err := s.publish("other"); outcome != ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CONFLICT {
				t.Errorf("%s: publishing other content: %v, %v", name, outcome, err)
			}
			s.upstream.texts.Store(privateLib.Path, "moved")
			if got, err := s.get(name); strings.Contains(got, "moved") || cacheapi.ReasonOf(err).Absent() {
				t.Errorf("%s: with a moved tag: %q, %v", name, got, err)
			}
			s.upstream.texts.Clear()
			_, err := s.publish("archived")
			s.must(err)
			s.replaceDisk()
			s.wantText(name, "archived")
		})
	}
}

func TestUnmountedArchiveStaysUnavailableAfterARestart(t *testing.T) {
	t.Parallel()
	withTestNode(t, func(s *testNode) {
		s.archiveOnly()
		s.must(errors.Join(os.Rename(s.dir, s.dir+".away"), os.Mkdir(s.dir, 0o777)))
		for range 2 {
			s.wantUnknown(libZip)
			if outcome, err := s.publish("other"); err == nil {
				t.Errorf("published to the mount point: %v", outcome)
			}
			s.stop()
			s.start()
		}
		s.must(errors.Join(os.RemoveAll(s.dir), os.Rename(s.dir+".away", s.dir)))
		s.wantText(libZip, "archived")
	})
}

func TestReadOnlyArchiveIsNeverWritten(t *testing.T) {
	t.Parallel()
	withTestNode(t, func(s *testNode) {
		s.readOnly = true
		s.archiveOnly()
		s.archive.Is(func(op, name string) error {
			if op != "open" && op != "list" {
				t.Errorf("%s %s", op, name)
			}
			return nil
		})
		s.upstream.texts.Store("example.com/m", "public")
		s.wantText("example.com/m/@v/v1.0.0.zip", "public")
		s.wantText(libZip, "archived")
		if _, err := s.publish("archived"); cacheapi.ReasonOf(err) != cacheapi.Denied {
			t.Errorf("publishing: got %v, want a refusal", err)
		}
		if err := s.keeper.Purge(s.t.Context(), s.writeTombstones(false)); !errors.Is(err, errReadOnly) {
			t.Errorf("purging: got %v, want errReadOnly", err)
		}
		time.Sleep(time.Hour)
	})
}

func TestDeniedDeletionOfPurgedFilesIsReportedAndRetried(t *testing.T) {
	t.Parallel()
	withTestNode(t, func(s *testNode) {
		s.archiveOnly()
		s.archive.Is(func(op, _ string) error {
			if op == "remove" {
				return errors.New("403 AccessDenied")
			}
			return nil
		})
		tombstones := s.writeTombstones(false)
		if s.keeper.Purge(s.t.Context(), tombstones) == nil || s.keeper.Lift(s.t.Context(), tombstones) == nil {
			t.Error("the purge or its lift succeeded although the files remain")
		}
		time.Sleep(time.Minute)
		if s.keeper.State().Trouble == "" {
			t.Error("the failing deletion is not reported")
		}
		s.archive.Is(nil)
		time.Sleep(2 * maxBackoff)
		if _, err := os.Stat(filepath.Join(s.dir, libZip)); err == nil || s.keeper.State().Trouble != "" {
			t.Errorf("the zip remains, or the state is still %+v", s.keeper.State())
		}
	})
}

func TestLiftDoesNotRestorePurgedFilesAndAllowsRepublishing(t *testing.T) {
	t.Parallel()
	withTestNode(t, func(s *testNode) {
		s.archiveOnly()
		s.wantText(libFiles+".mod", "archived") // the node buffers the .mod in memory and has not written it to disk yet
		tombstones := s.writeTombstones(false)
		s.must(errors.Join(s.keeper.Purge(s.t.Context(), tombstones), s.keeper.Lift(s.t.Context(), tombstones)))
		s.writeTombstones(true)
		time.Sleep(time.Hour)
		for _, name := range libTargets {
			s.wantAbsent(name)
		}
		if outcome, err := s.publish("second"); outcome != ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CREATED {
			t.Errorf("publishing again: %v, %v", outcome, err)
		}

		// A node that has seen the purge but not its lift must not delete the new content.
		lagging := purge.NewSet()
		_, err := lagging.Merge(tombstones...)
		s.must(err)
		current := s.purges
		s.purges = lagging
		s.replaceDisk()
		time.Sleep(time.Hour)
		s.purges = current
		s.replaceDisk()
		s.wantText(libZip, "second")
		s.wantText("corp.test/lib/@v/list", "v1.0.0")
	})
}

func TestListKeepsArchivedVersionsDuringAnOutage(t *testing.T) {
	t.Parallel()
	withTestNode(t, func(s *testNode) {
		s.archiveOnly()
		s.upstream.texts.Store(privateLib.Path, "upstream")
		s.wantText("corp.test/lib/@v/list", "v1.0.0")
		s.outage()
		time.Sleep(time.Hour)
		s.wantText("corp.test/lib/@v/list", "v1.0.0")
	})
}

func TestAthensStorageLayoutIsRecognized(t *testing.T) {
	t.Parallel()
	for names, foreign := range map[string]bool{
		"a.com/Team/@v/v1.0.0.mod":                                            true,
		"a.com/m/v1.0.0/source.zip":                                           true,
		"a.com/m/@v/v1.0.0.zip a.com/n/@v/v1.0.0.zip":                         true,
		"a.com/!team/@v/v1.0.0.zip a.com/!team/@v/list a.com/n/@v/v1.0.0.zip": false,
		"a.com/m/@v/v1.0.0.mod":                                               false,
	} {
		check := layoutCheck{zips: map[string]string{}, lists: map[string]bool{}}
		for name := range strings.FieldsSeq(names) {
			check.add(archive.Info{Name: name})
		}
		if got := check.foreign(); (got != "") != foreign {
			t.Errorf("%s: got %q, want foreign = %v", names, got, foreign)
		}
	}
}

// FuzzCatalog checks that a catalog can be loaded from any file content, and that names added
// afterwards are saved.
func FuzzCatalog(f *testing.F) {
	f.Add([]byte(catalogHeader + "url\n12345678123"))
	f.Add([]byte(catalogHeader + "other\n12345678"))
	f.Fuzz(func(t *testing.T, data []byte) {
		path := filepath.Join(t.TempDir(), "catalog")
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		c := loadCatalog(path, "url", slog.New(slog.DiscardHandler))
		c.addFile(libZip)
		if err := c.save(); err != nil {
			t.Fatal(err)
		}
		if again := loadCatalog(path, "url", c.log); !again.contains(libZip) || len(again.entries.compact()) != len(c.entries.compact()) {
			t.Errorf("reloaded %d of %d entries", len(again.entries.compact()), len(c.entries.compact()))
		}
	})
}

func TestImportSucceedsEvenIfItJoinsAFillThatFindsNothing(t *testing.T) {
	t.Parallel()
	withTestNode(t, func(s *testNode) {
		s.archive.Is(func(string, string) error { time.Sleep(10 * time.Millisecond); return nil })
		var client sync.WaitGroup
		client.Go(func() { s.wantAbsent(libZip) })
		synctest.Wait()
		obj, err := s.node.Get(s.t.Context(), cacheapi.Request{
			Target: target.MustParse(libZip), Purpose: purpose.Import, Mode: cacheapi.Coordinate, Whole: true, Import: &cacheapi.Import{Open: openAnyZip, HasProofs: true},
		})
		s.must(err)
		s.must(obj.Body.Close())
		client.Wait()
		s.archive.Is(nil)
		time.Sleep(time.Minute)
	})
}

// openAnyZip is a bundle that has the zip of every version.
func openAnyZip(_ context.Context, t target.Target) (io.ReadCloser, int64, error) {
	data := zipOf(t.Module(), "imported")
	return io.NopCloser(bytes.NewReader(data)), int64(len(data)), nil
}
