package storage

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/archive/archivetest"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// testArchive describes how to reach an archive.
type testArchive struct {
	url     string // value of --archive
	env     []string
	goproxy string // GOPROXY that serves the archive's files without ringmod
}

// waitForSourceList waits until the archive has a list as its source returned it.
func (a testArchive) waitForSourceList(t *testing.T, list string) {
	t.Helper()
	url := fmt.Sprintf("%s/.ringmod-lists/%x", a.goproxy, sha256.Sum256([]byte(list)))
	systest.Within(t, systest.Timeout, list+" to be archived", func() error {
		if file, ok := strings.CutPrefix(url, "file://"); ok {
			_, err := os.Stat(file)
			return err
		}
		_, err := systest.Digest(t.Context(), url)
		return err
	})
}

// archiveKinds are the kinds of archive to test.
var archiveKinds = map[string]func(t *testing.T) testArchive{
	"directory": func(t *testing.T) testArchive {
		t.Helper()
		dir := t.TempDir()
		return testArchive{url: "file://" + dir, goproxy: "file://" + dir}
	},
	"bucket": func(t *testing.T) testArchive {
		t.Helper()
		s := archivetest.NewServer(t)
		return testArchive{url: "s3://modules/go", env: s.Environ(), goproxy: s.URL + "/modules/go"}
	},
	"real bucket": func(t *testing.T) testArchive {
		t.Helper()
		if suite.Short() {
			t.Skip("needs versitygw; run by make test-long")
		}
		s := archivetest.NewReal(t)
		files := httptest.NewServer(http.FileServer(http.Dir(s.Folder)))
		t.Cleanup(files.Close)
		return testArchive{url: "s3://modules/go", env: s.Environ(s.URL), goproxy: files.URL + "/go"}
	},
	"azurite": func(t *testing.T) testArchive {
		t.Helper()
		e := archivetest.NewAzurite(t)
		return testArchive{url: "azblob://public/go", env: e.Environ(e.URL), goproxy: e.Public + "/go"}
	},
	"fake-gcs-server": func(t *testing.T) testArchive {
		t.Helper()
		e := archivetest.NewFakeGCS(t)
		return testArchive{url: "gs://public/go", env: e.Environ(e.URL), goproxy: e.Public + "/go"}
	},
}

// libraries returns n module versions. The first two are versions of the same module, and each of
// the others is of a different module.
func libraries(n int) []upstreamtest.Module {
	mods := []upstreamtest.Module{{Path: "example.com/Lib/m0", Version: "v1.0.0"}}
	for i := range n - 1 {
		mods = append(mods, upstreamtest.Module{Path: fmt.Sprintf("example.com/Lib/m%d", i), Version: "v1.1.0", Pad: int64(1000 * i)})
	}
	return mods
}

// startArchiveCluster starts a gateway and three nodes that share an archive.
func startArchiveCluster(t *testing.T, archive testArchive, flags ...string) (*harness.Cluster, *harness.Process) {
	t.Helper()
	c := harness.NewCluster(t, flags...)
	for _, name := range []string{"n1", "n2", "n3"} {
		c.StartNode(harness.Spec{Name: name, Flags: []string{"--archive", archive.url}, Env: archive.env})
	}
	gateway := c.StartGateway(harness.Spec{Name: "g1"})
	c.WaitConverged()
	return c, gateway
}

// fetchHashes downloads all files of mods and returns their SHA-256 hashes, by name.
func fetchHashes(t *testing.T, gateway *harness.Process, mods []upstreamtest.Module) map[string][32]byte {
	t.Helper()
	all := make(map[string][32]byte)
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(8)
	for _, m := range mods {
		for _, kind := range []string{".info", ".mod", ".zip"} {
			name := strings.Replace(m.Path, "Lib", "!lib", 1) + "/@v/" + m.Version + kind
			group.Go(func() error {
				sum, err := systest.Digest(t.Context(), gateway.URL()+"/"+name)
				mu.Lock()
				defer mu.Unlock()
				all[name] = sum
				return err
			})
		}
	}
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
	return all
}

// waitArchived waits until the nodes have archived at least the given number of objects and have
// none pending.
func waitArchived(t *testing.T, c *harness.Cluster, objects int) {
	t.Helper()
	c.Eventually(10*time.Minute, "everything is archived", func(*harness.Process) error {
		written, waiting := 0.0, 0.0
		for _, p := range c.Running() {
			if p.GRPC != "" {
				written += p.Metric("ringmod_archive_written_total")
				waiting += p.Metric("ringmod_archive_waiting_objects")
			}
		}
		if waiting > 0 || int(written) < objects {
			return fmt.Errorf("%v objects archived and %v pending, want %d and 0", written, waiting, objects)
		}
		return nil
	})
}

// After one cluster has filled the archive, a new one starts with empty disks while upstream and
// the checksum database are down. It must serve the same content as the first. The go command must
// also be able to use the archive without ringmod.
func TestNewClusterServesArchivedModulesWhileUpstreamIsDown(t *testing.T) {
	t.Parallel()
	count := 300
	if suite.Short() {
		count = 10
	}
	for name, open := range archiveKinds {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			archive, mods := open(t), libraries(count)
			fake := upstreamtest.New(t, mods...)
			flags := []string{"--upstream", fake.URL, "--sumdb", fake.SumdbKey(), "--log-level", "warn"}
			c, gateway := startArchiveCluster(t, archive, flags...)
			want := fetchHashes(t, gateway, mods)
			waitArchived(t, c, len(want))
			archive.waitForSourceList(t, "example.com/!lib/m0/@v/list")
			for _, p := range c.Running() {
				p.Stop()
			}
			fake.Fault("", upstreamtest.Fault{Drop: true})

			c, gateway = startArchiveCluster(t, archive, flags...) // with empty disks
			for _, p := range c.Running() {
				if p.GRPC == "" {
					continue
				}
				const m0 = "example.com/Lib/m0@v1.1.0"
				if _, out := p.Command(t.Context(), "explain", m0); !strings.Contains(out, "In the archive, and restored on the next request: "+m0) {
					t.Errorf("explain does not report the archived version:\n%s", out)
				}
			}
			for file, sum := range fetchHashes(t, gateway, mods) {
				if sum != want[file] {
					t.Errorf("the content of %s changed", file)
				}
			}
			for source, proxy := range map[string]string{"the cluster": gateway.URL(), "the archive alone": archive.goproxy} {
				g := harness.NewGo(t, "GOPROXY="+proxy, "GOSUMDB="+fake.SumdbKey())
				g.Write("go.mod", "module example.com/main\n\ngo 1.21\n")
				if out := g.Must("get", "example.com/Lib/m0@latest"); !strings.Contains(out, "added example.com/Lib/m0 v1.1.0") {
					t.Errorf("%s: go get printed\n%s", source, out)
				}
				all := "module example.com/main\n\ngo 1.21\n"
				for _, m := range mods[1:] { // skip mods[0], the older version of mods[1]
					all += "\nrequire " + m.Path + " " + m.Version + "\n"
				}
				g.Write("go.mod", all)
				if out, err := g.Run("mod", "download"); err != nil {
					t.Errorf("%s: go mod download: %v\n%s", source, err, out)
				}
			}
		})
	}
}

// While clients download, the archive returns errors, drops connections and hangs. Afterwards it
// must contain every file, each written once.
func TestArchiveFailuresDoNotFailDownloads(t *testing.T) {
	t.Parallel()
	downloadWithArchiveFaults(t, nil, 30, 2*time.Second)
}

func TestFailuresOfARealS3ServerDoNotFailDownloads(t *testing.T) {
	t.Parallel()
	if suite.Short() {
		t.Skip("needs versitygw and takes three minutes; run by make test-long")
	}
	downloadWithArchiveFaults(t, archivetest.NewReal(t), 300, 20*time.Second)
}

// downloadWithArchiveFaults downloads the given number of module versions while the bucket suffers
// a series of faults, each of which lasts at least the given duration. It uses the given real S3
// server, or a fake bucket if that is nil.
func downloadWithArchiveFaults(t *testing.T, process *archivetest.Real, count int, phase time.Duration) {
	t.Helper()
	s := archivetest.NewServer(t)
	archive := testArchive{url: "s3://modules", env: s.Environ()}
	if process != nil {
		s = archivetest.NewFront(t, process.URL)
		archive.env = process.Environ(s.URL)
	}
	mods := libraries(count)
	fake := upstreamtest.New(t, mods...)
	c, gateway := startArchiveCluster(t, archive, "--upstream", fake.URL, "--sumdb", fake.SumdbKey(), "--log-level", "error")

	hang := make(chan struct{})
	faults := []func(*archivetest.Server, http.ResponseWriter, *http.Request) bool{
		archivetest.Refuse(http.StatusServiceUnavailable), archivetest.Refuse(http.StatusForbidden), archivetest.Refuse(http.StatusInternalServerError),
		func(*archivetest.Server, http.ResponseWriter, *http.Request) bool { panic(http.ErrAbortHandler) },
		func(_ *archivetest.Server, _ http.ResponseWriter, r *http.Request) bool {
			select {
			case <-hang:
			case <-r.Context().Done():
			}
			return true
		},
		func(s *archivetest.Server, _ http.ResponseWriter, r *http.Request) bool { // applies the request, but drops the response
			s.Apply(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		},
	}
	if process != nil { // two more phases kill and freeze the real server
		faults = append(faults, nil, nil)
	}
	batchSize := (len(mods) + len(faults) - 1) / len(faults)
	for i, fault := range faults {
		s.Trouble(fault)
		switch {
		case fault != nil:
		case i == len(faults)-2:
			process.Kill()
		default:
			process.Start()
			process.Freeze()
		}
		began := time.Now()
		batch := mods[min(len(mods), i*batchSize):min(len(mods), (i+1)*batchSize)]
		fetchHashes(t, gateway, batch)
		if took := time.Since(began); took < phase {
			time.Sleep(phase - took)
		}
	}
	if process != nil {
		process.Thaw()
	}
	close(hang)
	s.Trouble(nil)
	waitArchived(t, c, 0)
	var names []string
	for _, m := range mods {
		for _, kind := range []string{".info", ".mod", ".zip"} {
			names = append(names, "modules/"+strings.Replace(m.Path, "Lib", "!lib", 1)+"/@v/"+m.Version+kind)
		}
	}
	// waitArchived is not enough, because an object is queued for the archive only after it is on a
	// node's disk.
	systest.Within(t, systest.Timeout, "all files to be in the archive", func() error {
		files := s.Files()
		for _, name := range names {
			if files[name] == 0 {
				return fmt.Errorf("%s is missing", name)
			}
		}
		return nil
	})
	files := s.Files()
	for _, name := range names {
		if files[name] != 1 {
			t.Errorf("%s was written %d times, want once", name, files[name])
		}
	}
}

func TestCorruptZipsInTheArchiveDoNotFailDownloads(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	dir := t.TempDir()
	damages := []func(zip []byte) []byte{
		func([]byte) []byte { return []byte("garbage\n") },
		func(zip []byte) []byte { return zip[:len(zip)/2] },
		func(zip []byte) []byte { return append(bytes.Repeat([]byte{7}, 100), zip[100:]...) },
	}
	for i, damage := range damages {
		m := upstreamtest.Module{Path: fmt.Sprintf("example.com/m%d", i), Version: "v1.0.0", Pad: 20_000}
		fake.Add(m)
		versionDir := filepath.Join(dir, m.Path, "@v")
		if err := os.MkdirAll(versionDir, 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(versionDir, "v1.0.0.zip"), damage(fake.Zip(m.Path, m.Version)), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	p := harness.Serve(t, "--data-dir", t.TempDir(), "--archive", "file://"+dir, "--upstream", fake.URL, "--sumdb", fake.SumdbKey())
	for i := range damages {
		path := fmt.Sprintf("example.com/m%d", i)
		sum, err := systest.Digest(t.Context(), p.URL()+"/"+path+"/@v/v1.0.0.zip")
		if err != nil || sum != sha256.Sum256(fake.Zip(path, "v1.0.0")) {
			t.Errorf("corruption %d: content differs from upstream, %v", i, err)
		}
	}
}
