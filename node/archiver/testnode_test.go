package archiver

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/archive/archivetest"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/modules/verify"
	origin "github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/publisher"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// testNode is a real node with a directory archive that can fail. Modules below corp.test are
// private.
type testNode struct {
	t         *testing.T
	dir, data string // the archive directory and the node's data directory
	archive   *archivetest.Moody
	upstream  *fakeUpstream
	purges    *purge.Set
	readOnly  bool
	peers     []ringmodv1.ArchivePresence

	disk      *store.Disk
	keeper    *Keeper
	node      *node.Node
	publisher *publisher.Publisher
	stop      func()
}

// withTestNode runs test with a new testNode in a synctest bubble.
func withTestNode(t *testing.T, test func(s *testNode)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &testNode{t: t, dir: t.TempDir(), data: t.TempDir(), upstream: &fakeUpstream{}, purges: purge.NewSet()}
		dirStore, err := archive.Open(archive.Config{URL: "file://" + s.dir})
		if err != nil {
			t.Fatal(err)
		}
		s.archive = &archivetest.Moody{Store: dirStore}
		s.start()
		defer func() { s.stop() }()
		test(s)
	})
}

type readyPurges struct{ *purge.Set }

func (readyPurges) Wait(context.Context) error { return nil }

func (s *testNode) start() {
	var err error
	if s.disk, err = store.OpenDisk(store.DiskConfig{Dir: s.data, Purged: s.purges.Purged, Archive: "file://" + s.dir}); err != nil {
		s.t.Fatal(err)
	}
	s.keeper = New(Config{
		Archive: s.archive, Disk: s.disk, Purges: s.purges, Mine: func(target.Target) bool { return true },
		URL: "file://" + s.dir, ReadOnly: s.readOnly, Catalog: filepath.Join(s.data, "catalog"), Tables: s.disk.Tables(), Private: "corp.test",
		Peers: func(context.Context, string) []ringmodv1.ArchivePresence { return s.peers },
	})
	s.node = node.New(node.Config{
		Store: s.keeper.Store(s.disk), Documents: s.disk, Source: s.upstream, Archive: s.keeper, Purges: readyPurges{s.purges}, Private: "corp.test",
	})
	s.keeper.Use(s.node, func(string) Database { return Database{} })
	s.publisher = publisher.New(publisher.Config{
		Archive: s.archive, Guarded: s.keeper.Guarded(), Secure: s.keeper.Secure, ReadOnly: s.readOnly,
		Node: s.node, Purges: s.purges, Verifier: verify.New(1), Logger: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = s.keeper.Run(ctx) })
	running.Go(func() { _ = s.node.Run(ctx, 0) })
	s.stop = func() { cancel(); running.Wait(); _ = s.disk.Close() }
	synctest.Wait()
}

// replaceDisk restarts the node with an empty data directory.
func (s *testNode) replaceDisk() {
	s.stop()
	s.data = s.t.TempDir()
	s.start()
}

// fakeUpstream serves every version of each module in its texts map. The string stored there
// appears as a comment in the go.mod.
type fakeUpstream struct {
	texts   sync.Map // by module path
	offline bool
}

func (u *fakeUpstream) Offline() bool { return u.offline }

func (u *fakeUpstream) Fetch(_ context.Context, t target.Target, _ origin.Validators, _ cacheapi.Options) (*origin.Response, error) {
	text, ok := u.texts.Load(t.Path)
	if !ok {
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound, Source: "upstream"}
	}
	data := map[target.Kind][]byte{
		target.Zip: zipOf(t.Module(), fmt.Sprint(text)), target.Mod: modOf(t.Path, fmt.Sprint(text)),
		target.Info: fmt.Appendf(nil, `{"Version":%q}`, t.Version), target.List: []byte("v0.1.0\n"),
	}[t.Kind]
	return &origin.Response{Body: io.NopCloser(bytes.NewReader(data)), Size: int64(len(data)), Source: "upstream"}, nil
}

func modOf(path, text string) []byte { return []byte("module " + path + "\n\n// " + text + "\n") }

func zipOf(m module.Version, text string) []byte {
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	f, _ := w.CreateHeader(&zip.FileHeader{Name: m.String() + "/go.mod"})
	_, _ = f.Write(modOf(m.Path, text))
	_ = w.Close()
	return b.Bytes()
}

var privateLib = module.Version{Path: "corp.test/lib", Version: "v1.0.0"}

const (
	libFiles = "corp.test/lib/@v/v1.0.0"
	libZip   = libFiles + ".zip"
)

func (s *testNode) get(name string) (string, error) {
	obj, err := s.node.Get(s.t.Context(), cacheapi.Request{Target: target.MustParse(name), Whole: true})
	if err != nil {
		return "", err
	}
	defer obj.Body.Close()
	data, err := io.ReadAll(obj.Body)
	return string(data), err
}

func (s *testNode) wantText(name, text string) {
	s.t.Helper()
	if got, err := s.get(name); err != nil || !strings.Contains(got, text) {
		s.t.Errorf("%s: got %.60q, %v; want content with %q", name, got, err, text)
	}
}

func (s *testNode) wantUnknown(name string) {
	s.t.Helper()
	_, err := s.get(name)
	if e, ok := errors.AsType[*cacheapi.Error](err); !ok || e.Reason.Absent() || e.Source != "archive" {
		s.t.Errorf("%s: got %v, want a failure of the archive", name, err)
	}
}

func (s *testNode) wantAbsent(name string) {
	s.t.Helper()
	if _, err := s.get(name); err == nil || !cacheapi.ReasonOf(err).Absent() {
		s.t.Errorf("%s: got %v, want absence", name, err)
	}
}

func (s *testNode) publish(text string) (ringmodv1.PublishOutcome, error) {
	content := zipOf(privateLib, text)
	resp, err := s.publisher.Publish(s.t.Context(), privateLib, bytes.NewReader(content), int64(len(content)))
	return resp.GetOutcome(), err
}

// archiveOnly publishes privateLib with the text "archived", then wipes the node's disk so that
// only the archive has it.
func (s *testNode) archiveOnly() {
	s.t.Helper()
	if _, err := s.publish("archived"); err != nil {
		s.t.Fatal(err)
	}
	s.replaceDisk()
}

var errSlowDown = errors.New("503 SlowDown")

func (s *testNode) outage() { s.archive.Is(func(string, string) error { return errSlowDown }) }

func (s *testNode) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *testNode) writeTombstones(lift bool) []purge.Tombstone {
	s.t.Helper()
	names, err := purge.Names(privateLib)
	s.must(err)
	tombstones, err := s.purges.Write(names, lift, "")
	s.must(err)
	s.node.Drop(s.purges.Purged)
	return tombstones
}
