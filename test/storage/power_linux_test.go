package storage

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// Three nodes, a gateway and a file:// archive lose power together. Each has its own file system, so that a sync
// on one cannot save the writes of another.
//
// The power fails directly after an operation is acknowledged. In half of the rounds, all kinds of operations are in
// progress. In the others, only downloads are, because the syncs of other writers would hide a missing one.
func TestAcknowledgedChangesSurviveAPowerFailure(t *testing.T) {
	t.Parallel()
	fileSystems, rounds := []string{"ext4", "xfs"}, 32
	if suite.Short() {
		fileSystems, rounds = fileSystems[:1], 5
	}
	for _, fileSystem := range fileSystems {
		t.Run(fileSystem, func(t *testing.T) {
			t.Parallel()
			s := newPowerSite(t, fileSystem)
			operations := []operation{
				{"publish", s.publish}, {"import", s.importModules}, {"purge", s.purge}, {"replicas", s.setReplicas},
			}
			for round := 0; round < rounds && !t.Failed(); round++ {
				last, others := operations[round%len(operations)], []operation{{"download", s.download}, {"download", s.download}}
				if round/len(operations)%2 == 1 {
					others = append(others, slices.DeleteFunc(slices.Clone(operations), func(op operation) bool { return op.name == last.name })...)
				}
				t.Logf("round %d: the power fails after %s, with %d other clients", round, last.name, len(others))
				s.failAfter(last, others)
				s.checkArchive()
				s.restart()
				s.checkCluster()
			}
			if s.lossyFailures == 0 {
				t.Error("no power failure has discarded unsynced data")
			}
			t.Logf("%d private versions, %d downloaded files, %d file systems lost unsynced data", len(s.versions), len(s.public), s.lossyFailures)
		})
	}
}

// operation is a request that changes the cluster. It returns nil if it was acknowledged.
type operation struct {
	name string
	do   func(context.Context) error
}

// fate is what the acknowledgments so far require of a private version.
type fate int

const (
	unknown fate = iota // an upload or purge was interrupted
	stored
	purged
)

type privateVersion struct {
	path  string
	files map[string][]byte // by target
	fate  fate
}

// powerSite is a cluster on loop disks, with a record of what it has acknowledged.
type powerSite struct {
	*harness.Cluster

	t             *testing.T
	fake          *upstreamtest.Server
	archive       string
	disks         []*loopDisk
	lossyFailures int

	mu       sync.Mutex
	versions []*privateVersion
	public   systest.Objects // all files that were requested from upstream
	modules  int             // number of public modules
	replicas []int           // the acknowledged replication factor, then those of interrupted commands
}

var powerMembers = []string{"n1", "n2", "n3", "g1"}

func newPowerSite(t *testing.T, fileSystem string) *powerSite {
	t.Helper()
	s := &powerSite{t: t, fake: upstreamtest.New(t), archive: t.TempDir(), public: systest.Objects{}, replicas: []int{2}}
	s.Cluster = harness.NewCluster(t, "--upstream", s.fake.URL, "--private", "example.com/private", "--log-level", "warn")
	s.disks = append(s.disks, newLoopDisk(t, fileSystem, s.archive))
	for _, name := range powerMembers {
		s.disks = append(s.disks, newLoopDisk(t, fileSystem, s.DataDir(name)))
	}
	for _, name := range powerMembers[:3] {
		s.StartNode(harness.Spec{Name: name, Flags: []string{"--archive", "file://" + s.archive, "--private-upstream", s.fake.URL}})
	}
	s.StartGateway(harness.Spec{Name: "g1", Flags: []string{"--auth-file", systest.TokenFile(t)}})
	s.waitReady()
	return s
}

func (s *powerSite) waitReady() {
	s.t.Helper()
	s.WaitConverged()
	for _, p := range s.Running() {
		p.WaitReady(time.Minute)
	}
}

func (s *powerSite) restart() {
	s.t.Helper()
	for _, name := range powerMembers {
		s.Restart(name)
	}
	s.waitReady()
}

// failAfter repeats each of the other operations in the background. When last has succeeded three times, it cuts the
// power, kills the members and mounts the disks again.
func (s *powerSite) failAfter(last operation, others []operation) {
	s.t.Helper()
	ctx, powerOff := context.WithCancel(s.t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer powerOff()
	for _, op := range others {
		clients.Go(func() {
			for ctx.Err() == nil {
				if err := op.do(ctx); err != nil && ctx.Err() == nil {
					s.t.Errorf("%s before the power failure: %v", op.name, err)
					return
				}
			}
		})
	}
	for range 3 {
		if err := last.do(ctx); err != nil {
			s.t.Fatalf("%s: %v", last.name, err)
		}
	}
	members := s.Running()
	for _, p := range members { // so that no member notices the failure of a disk or of another member
		p.Freeze()
	}
	for _, d := range s.disks {
		d.powerOff()
	}
	powerOff()
	for _, p := range members {
		p.Kill()
	}
	for _, d := range s.disks {
		if d.powerOn() {
			s.lossyFailures++
		}
	}
}

// newVersion returns a private version that does not exist yet.
func (s *powerSite) newVersion() (*privateVersion, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v := &privateVersion{path: fmt.Sprint("example.com/private/m", len(s.versions)), files: map[string][]byte{}}
	m := upstreamtest.Module{Path: v.path, Version: "v1.0.0", Pad: int64(len(s.versions)%3) * 150 << 10}
	m.Files = map[string]string{"go.mod": "module " + v.path + "\n"}
	for _, ext := range []string{".mod", ".zip"} {
		content, err := m.File(ext)
		if err != nil {
			return nil, err
		}
		v.files[v.path+"/@v/v1.0.0"+ext] = content
	}
	s.versions = append(s.versions, v)
	return v, nil
}

func (s *powerSite) acknowledge(f fate, versions ...*privateVersion) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range versions {
		v.fate = f
	}
}

func (s *powerSite) command(ctx context.Context, args ...string) error {
	if status, text := s.Member("n1").Command(ctx, args...); status != 0 {
		return fmt.Errorf("exit status %d: %s", status, text)
	}
	return nil
}

func (s *powerSite) publish(ctx context.Context) error {
	v, err := s.newVersion()
	if err != nil {
		return err
	}
	gateway, zip := s.Member("g1"), v.path+"/@v/v1.0.0.zip"
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, gateway.URL()+"/-/publish/"+zip, bytes.NewReader(v.files[zip]))
	if err != nil {
		return err
	}
	req.SetBasicAuth("token", systest.PublishToken)
	resp, err := gateway.Client().Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusCreated {
		text, _ := io.ReadAll(resp.Body)
		return fmt.Errorf("%s: %s", resp.Status, text)
	}
	s.acknowledge(stored, v)
	return nil
}

func (s *powerSite) importModules(ctx context.Context) error {
	dir := s.t.TempDir()
	var versions []*privateVersion
	for range 3 {
		v, err := s.newVersion()
		if err != nil {
			return err
		}
		for name, content := range v.files {
			file := filepath.Join(dir, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, content, 0o600)); err != nil {
				return err
			}
		}
		versions = append(versions, v)
	}
	err := s.command(ctx, "import", dir)
	if err == nil {
		s.acknowledge(stored, versions...)
	}
	return err
}

// purge purges the oldest stored version, which it first publishes if there is none.
func (s *powerSite) purge(ctx context.Context) error {
	s.mu.Lock()
	i := slices.IndexFunc(s.versions, func(v *privateVersion) bool { return v.fate == stored })
	if i < 0 {
		s.mu.Unlock()
		if err := s.publish(ctx); err != nil {
			return err
		}
		return s.purge(ctx)
	}
	v := s.versions[i]
	v.fate = unknown
	s.mu.Unlock()
	err := s.command(ctx, "purge", v.path+"@v1.0.0", "--yes", "--reason", "leaked")
	if err == nil {
		s.acknowledge(purged, v)
	}
	return err
}

// setReplicas changes the replication factor. Three calls in a row never restore the factor that they began with.
func (s *powerSite) setReplicas(ctx context.Context) error {
	s.mu.Lock()
	n := 2 + (s.replicas[0]-1)%4
	s.replicas = append(s.replicas, n)
	s.mu.Unlock()
	err := s.command(ctx, "replicas", strconv.Itoa(n))
	if err == nil {
		s.mu.Lock()
		s.replicas = []int{n}
		s.mu.Unlock()
	}
	return err
}

// download fetches a new public module, whose files the nodes may not have synced when the power fails.
func (s *powerSite) download(context.Context) error {
	s.mu.Lock()
	m := upstreamtest.Module{Path: fmt.Sprint("example.com/public", s.modules), Version: "v1.0.0", Pad: int64(s.modules%3) * 150 << 10}
	s.modules++
	s.fake.Add(m)
	objects := systest.ObjectsOf(s.fake, []upstreamtest.Module{m})
	maps.Copy(s.public, objects)
	s.mu.Unlock()
	for name, sum := range objects {
		if err := systest.FetchAndVerify(s.Member("g1"), name, sum); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// checkArchive reads the archive before the nodes can repair it.
func (s *powerSite) checkArchive() {
	s.t.Helper()
	for _, v := range s.versions {
		for name, want := range v.files {
			got, err := os.ReadFile(filepath.Join(s.archive, name))
			switch missing := errors.Is(err, fs.ErrNotExist); {
			case missing && v.fate == stored:
				s.t.Errorf("the archive has lost %s", name)
			case !missing && v.fate == purged:
				s.t.Errorf("the archive has %s again, although its purge was confirmed", name)
			case !missing && !bytes.Equal(got, want):
				s.t.Errorf("the archive has wrong bytes for %s: %d of %d, %v", name, len(got), len(want), err)
			}
		}
	}
	for name, want := range s.public {
		if got, err := os.ReadFile(filepath.Join(s.archive, name)); err == nil && sha256.Sum256(got) != want {
			s.t.Errorf("the archive has wrong bytes for %s", name)
		}
	}
}

func (s *powerSite) checkCluster() {
	s.t.Helper()
	gateway := s.Member("g1")
	for _, v := range s.versions {
		for name, want := range v.files {
			status, body, err := systest.Get(gateway, name)
			allowed := map[fate][]int{
				stored: {http.StatusOK}, purged: {http.StatusGone}, unknown: {http.StatusOK, http.StatusNotFound, http.StatusGone},
			}[v.fate]
			if err != nil || !slices.Contains(allowed, status) {
				s.t.Errorf("%s: status %d, %v, want one of %d: %.200q", name, status, err, allowed, body)
			} else if status == http.StatusOK && body != string(want) {
				s.t.Errorf("%s: wrong bytes", name)
			}
			if holders := s.Holders(name); v.fate == purged && len(holders) > 0 {
				systest.Eventually(s.t, fmt.Sprint(holders, " to delete the purged ", name), func() bool { return len(s.Holders(name)) == 0 })
			}
		}
	}
	systest.ReadConcurrently(s.t, gateway, s.public)
	factor := int(gateway.Metric("ringmod_view_replicas"))
	if !slices.Contains(s.replicas, factor) {
		s.t.Errorf("the replication factor is %d, want one of %d", factor, s.replicas)
	}
	s.replicas = []int{factor}
}
