package storage

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// stallAt is the offset at which upstream pauses largeZip during a fill.
const stallAt = unsent + 512<<10

// temporary waits until p has a file open whose path contains part and that includes the offset
// unsent, and opens it. It skips files that the test has already damaged.
func (x *damageTest) temporary(p *harness.Process, part string) (found *os.File) {
	x.t.Helper()
	systest.Eventually(x.t, p.Name+" to have an intact file "+part, func() bool {
		for _, f := range systest.OpenFiles(p, part) {
			var b [1]byte
			if _, err := f.ReadAt(b[:], unsent); err == nil && b[0] == x.zip[unsent] && found == nil {
				found = f
			} else {
				f.Close()
			}
		}
		return found != nil
	})
	return found
}

// beginFromMemory downloads the zip until a response comes from a memory file, and returns that one.
// Cache-Status cannot tell, because it is the same for a spool. Instead, each such client has its own
// descriptor, in addition to the gateway's.
func (x *damageTest) beginFromMemory() (d download) {
	x.t.Helper()
	systest.Eventually(x.t, "a download from memory", func() bool {
		d = x.begin(0)
		files := systest.OpenFiles(x.front, systest.MemoryZipFile)
		for _, f := range files {
			f.Close()
		}
		if len(files) < 2 {
			wantComplete(d)
		}
		return len(files) >= 2
	})
	return d
}

func TestClientsOfADamagedSpoolContinueFromANode(t *testing.T) {
	t.Parallel()
	deployment{separate: true, frontEnv: systest.NoZipMemory}.run(t, func(x *damageTest) {
		wantComplete(x.begin(0)) // the first client needs no spool
		x.stored(x.dataDir)

		wantComplete(x.begin(0))
		whole, ranged := x.begin(0), x.begin(rangeStart)
		x.damage(x.temporary(x.front, systest.SpoolFile), alreadyRead, queued, unsent)
		wantComplete(whole, ranged)

		// After ten seconds, a single client needs no spool again, so each new spool takes two downloads.
		for _, from := range []int{0, rangeStart} {
			wantComplete(x.begin(0))
			wantComplete(x.begin(0))
			x.damage(x.temporary(x.front, systest.SpoolFile), queued, unsent)
			wantComplete(x.begin(from))
		}

		wantComplete(x.begin(0))
		paused, spool := x.begin(0), x.temporary(x.front, systest.SpoolFile)
		if err := errors.Join(spool.Truncate(queued), spool.Close()); err != nil {
			x.t.Fatal(err)
		}
		wantComplete(paused)
		if got := x.fake.Count(".zip"); got != 1 {
			x.t.Errorf("upstream received %d requests for the zip, want 1", got)
		}
	})
}

// During a fill, the gateway knows neither the zip's digest nor, with this upstream, its size.
func TestClientsOfADamagedSpoolOfAFillContinueFromANode(t *testing.T) {
	t.Parallel()
	for name, duringFill := range map[string]bool{"during the fill": true, "after the fill": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x := deployment{separate: true, https: duringFill, frontEnv: systest.NoZipMemory}.start(t)
			x.fake.Fault(".zip", upstreamtest.Fault{StallAfter: stallAt, Chunked: true})
			clients := []download{x.begin(0), x.begin(0), x.begin(0)} // the first needs no spool
			spool := x.temporary(x.front, systest.SpoolFile)
			if !duringFill {
				x.fake.Heal()
				clients = append(clients, x.begin(rangeStart)) // a range waits for the end of the fill
			}
			x.damage(spool, alreadyRead, queued, unsent)
			var readers sync.WaitGroup
			defer readers.Wait()
			defer x.fake.Heal()
			for _, client := range clients {
				readers.Go(func() { wantComplete(client) })
			}
			systest.Eventually(t, "a client to reach the damage", func() bool { return strings.Contains(x.front.Log(), "spool file is damaged") })
		})
	}
}

// "ringmod serve" may abort the clients of a damaged fill, but the damage must not outlast the fill.
func TestDamagedFillDeliversNoWrongBytesAndIsRepeated(t *testing.T) {
	t.Parallel()
	for name, fill := range map[string]struct {
		file      string
		nodeFlags []string
	}{
		"on disk":   {"/tmp/", nil},
		"in memory": {systest.MemoryFillFile, []string{"--disk-limit", "8MiB"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			deployment{nodeFlags: fill.nodeFlags}.runBoth(t, func(x *damageTest) {
				part := fill.file
				if part != systest.MemoryFillFile {
					part = x.dataDir + part
				}
				x.fake.Fault(".zip", upstreamtest.Fault{StallAfter: stallAt})
				clients := []download{x.begin(0), x.begin(0), x.begin(0)}
				x.damage(x.temporary(x.node, part), queued, unsent)
				x.fake.Heal()
				for _, client := range clients {
					if err := client.finish(); err != nil && x.front != x.node {
						x.t.Errorf("the gateway aborted a download: %v", err)
					}
				}
				wantComplete(x.begin(0), x.begin(rangeStart))
			})
		})
	}
}

// The zip is larger than the disk, so the node keeps it in memory after the fill.
func TestDamagedZipInANodesMemoryIsFetchedAgain(t *testing.T) {
	t.Parallel()
	deployment{nodeFlags: []string{"--disk-limit", "8MiB"}, frontEnv: systest.NoSpool}.runBoth(t, func(x *damageTest) {
		wantComplete(x.begin(0))
		paused := x.begin(rangeStart)
		x.damage(x.temporary(x.node, systest.MemoryFillFile), queued, unsent)
		wantComplete(paused)

		x.damage(x.temporary(x.node, systest.MemoryFillFile), unsent)
		wantComplete(x.begin(0))
	})
}

func TestZipInAGatewaysMemoryCannotBeChanged(t *testing.T) {
	t.Parallel()
	deployment{}.runBoth(t, func(x *damageTest) {
		wantComplete(x.begin(0))
		stored := x.stored(x.dataDir)
		whole, ranged := x.beginFromMemory(), x.begin(rangeStart)
		file := x.temporary(x.front, systest.MemoryZipFile)
		defer file.Close()

		_, writeErr := file.WriteAt([]byte{^x.zip[queued]}, queued)
		_, mapErr := unix.Mmap(int(file.Fd()), 0, len(x.zip), unix.PROT_WRITE, unix.MAP_SHARED)
		for change, err := range map[string]error{
			"write": writeErr, "map": mapErr, "shrink": file.Truncate(queued), "grow": file.Truncate(int64(len(x.zip)) + 1),
			"punch a hole": unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, unsent),
		} {
			if !errors.Is(err, syscall.EPERM) {
				x.t.Errorf("%s: got %v, want EPERM", change, err)
			}
		}
		x.damage(stored, queued, unsent)
		wantComplete(whole, ranged, x.begin(0), x.begin(rangeStart))
	})
}

// The gateway's spool, or else the stored copy, is damaged just before the request that starts the load.
func TestDamagedCopyIsNotLoadedIntoAGatewaysMemory(t *testing.T) {
	t.Parallel()
	for _, separate := range []bool{false, true} {
		x := deployment{separate: separate}.start(t)
		wantComplete(x.begin(0))
		source := x.stored(x.dataDir)
		wantComplete(x.begin(0))
		if separate {
			source = x.temporary(x.front, systest.SpoolFile)
		}
		x.damage(source, unsent)
		wantComplete(x.beginFromMemory())
	}
}

func TestReadsSucceedWhileHotCopiesAreDamaged(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	c := harness.NewCluster(t, "--upstream", fake.URL)
	for _, name := range []string{"n1", "n2"} {
		c.StartNode(harness.Spec{Name: name, Flags: []string{"--replicas", "1"}})
	}
	c.SetReplicas(1)
	gateway := c.StartGateway(harness.Spec{Name: "g1", Env: systest.NoSpool})
	c.WaitConverged()
	const name = "example.com/hot0/@v/v1.0.0.zip"
	m := systest.AddModules(t, fake, "hot", 1, 2<<20)
	zip := systest.Objects{name: systest.Place(t, c, fake, m)[name]}
	spare := c.Member(c.Ranks("default", name)[1])
	load := systest.StartLoad(t, 3, zip.Any(), gateway)
	systest.EventuallyWithin(t, time.Minute, "a hot copy to be served", func() bool {
		return gateway.Metric(`ringmod_cluster_spread_total{result="ok"}`) > 0
	})
	x := &damageTest{t: t, zip: fake.Zip(m[0].Path, m[0].Version)}
	var copies []*os.File
	systest.Eventually(t, "a download of the hot copy", func() bool {
		copies = systest.OpenFiles(spare, filepath.Join(c.DataDir(spare.Name), "hot")+"/")
		return len(copies) > 0
	})
	damaged := systest.FilesBelow(t, filepath.Join(c.DataDir(spare.Name), "hot"))[0]
	for _, f := range copies {
		x.damage(f, queued, len(x.zip)-1)
	}
	systest.Eventually(t, "the damaged copy to be deleted", func() bool {
		return !slices.Contains(systest.FilesBelow(t, filepath.Dir(damaged)), damaged)
	})
	load.More(t, 10)
	load.Finish(t)
	systest.WantNoRefetch(t, systest.WithoutLists(fake.Requests()))
}
