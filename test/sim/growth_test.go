package sim

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	bolt "go.etcd.io/bbolt"
	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/catalog/licenses"
	downloads "github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/node/antientropy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// grownWorld is two nodes that both store many modules with two versions each. The tables that a
// small index does without are all in use.
type grownWorld struct {
	*scenario

	versions   int
	archiveURL string
	archiving  bool // for the next start
}

// grownPrivate sorts after the public modules.
const grownPrivate = "z.example"

// grownVersion returns the nth version. Every fourth module is private, and requires the previous one and the first.
func grownVersion(n int) module.Version {
	host := "a.example"
	if n/2%4 == 3 {
		host = grownPrivate
	}
	return module.Version{Path: fmt.Sprintf("%s/m%05d", host, n/2), Version: versionOf(n % 2)}
}

func withGrownWorld(t *testing.T, versions int, test func(*grownWorld)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &grownWorld{scenario: &scenario{World: newWorld(t, 1, ring.DefaultSpec())}}
		defer func() {
			for _, violation := range w.shutdown() {
				t.Error(violation)
			}
		}()
		w.openOperatorPort()
		w.archiveURL = "file://" + filepath.ToSlash(t.TempDir())
		advisories := t.TempDir()
		record := vulndbtest.Record{ID: "MAL-2000-1", Module: grownVersion(4).Path, Published: time.Now(), Modified: time.Now()} // malware matches any spelling
		w.must(os.WriteFile(filepath.Join(advisories, record.ID+".json"), record.JSON(), 0o600))
		w.configure = func(_ *process, o *config.Options, _ *daemon.Machine) {
			o.Sumdbs = nil
			if o.Private, o.VulnDB = grownPrivate, "file://"+filepath.ToSlash(advisories); w.archiving {
				o.Archive = w.archiveURL
			}
		}
		for _, id := range []string{"n1", "n2"} {
			w.add(id, "r1", "", ring.Node).disk.limit = 1 << 30
		}
		w.grow(versions)
		w.startAll()
		w.recordDownloads(0, versions, "ci")
		w.sleep(time.Minute)
		test(w)
	})
}

func (w *grownWorld) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// grow adds versions to the directories of the stopped nodes.
func (w *grownWorld) grow(to int) {
	for _, m := range w.nodes("") {
		disk, err := store.OpenDisk(store.DiskConfig{Dir: m.disk.dir, Place: antientropy.Place, Archive: w.archiveURL})
		w.must(err)
		var commits errgroup.Group
		commits.SetLimit(256)
		for n := w.versions; n < to; n++ {
			commits.Go(func() error { return commitGrown(disk, n) })
		}
		w.must(errors.Join(commits.Wait(), disk.Close()))
	}
	w.versions = to
}

func commitGrown(disk *store.Disk, n int) error {
	m := grownVersion(n)
	text := fmt.Sprintf("module %s // %d\nrequire %s v1.0.0\nrequire %s v1.0.0\n", m.Path, n, grownVersion(0).Path, grownVersion(max(0, n-2)).Path)
	var zipped strings.Builder
	archive := zip.NewWriter(&zipped)
	part, _ := archive.CreateHeader(&zip.FileHeader{Name: m.String() + "/go.mod"}) // a Builder does not fail
	_, _ = io.WriteString(part, text)
	_ = archive.Close()
	var entries []store.Entry
	for _, f := range []struct{ kind, content, hashed string }{
		{".zip", zipped.String(), m.String() + "/go.mod"}, {".mod", text, "go.mod"}, {".info", `{"Version":"` + m.Version + `"}`, ""},
	} {
		h1 := ""
		if f.hashed != "" {
			h1, _ = dirhash.Hash1([]string{f.hashed}, func(string) (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(text)), nil })
		}
		p, err := disk.Create(m.Path + "/@v/" + m.Version + f.kind)
		if err != nil {
			return err
		}
		_, _ = io.WriteString(p, f.content) // Commit returns the error
		e, err := p.Commit(store.Proof{H1: h1})
		if entries = append(entries, e); err != nil {
			return err
		}
	}
	result, err := licenses.Record(entries[0].SHA256, entries[0].Name, &ringmodv1.Licenses{Status: licensescan.None})
	if n%2 == 0 {
		list := store.Document{Body: []byte(versionOf(0) + "\n" + versionOf(1) + "\n"), Fetched: time.Now()}
		err = errors.Join(err, disk.PutDocument(m.Path+"/@v/list", list))
	}
	return errors.Join(err, disk.Tables().Apply(result), disk.Archived(entries...))
}

func (w *grownWorld) startAll() {
	for _, m := range w.nodes("") {
		if m.running == nil {
			w.restart(m)
		}
	}
	_, err := w.converge(convergeTimeout)
	w.must(err)
	w.sleep(2 * time.Minute)
}

func (w *grownWorld) killAll() {
	for _, m := range w.nodes("") {
		w.kill(m)
	}
	w.sleep(time.Minute)
}

// call sends a request to n1, and reads all responses into resp.
func (w *grownWorld) call(method string, req, resp proto.Message) {
	w.t.Helper()
	w.must(w.try(method, req, resp))
}

// try is like call, but returns an error, also for a partial result.
func (w *grownWorld) try(method string, req, resp proto.Message) error {
	return w.connect(w.machines["n1"], func(ctx context.Context, conn grpc.ClientConnInterface) error {
		stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/ringmod.v1."+method)
		if err == nil {
			err = errors.Join(stream.SendMsg(req), stream.CloseSend())
		}
		for err == nil {
			err = stream.RecvMsg(resp)
		}
		if !errors.Is(err, io.EOF) {
			return fmt.Errorf("%s: %w", method, err)
		}
		if covered, ok := resp.(coverage.Response); ok {
			return coverage.Check(covered.GetCoverage())
		}
		return nil
	})
}

func (w *grownWorld) recordDownloads(from, to int, reader string) {
	req := &ringmodv1.RecordUsageRequest{}
	for n := from; n < to; n++ {
		m := grownVersion(n)
		req.Downloads = append(req.Downloads, &ringmodv1.Download{Module: m.Path, Version: m.Version, Reader: &ringmodv1.Reader{Name: reader, LastDay: time.Now().UTC().Format(time.DateOnly)}})
	}
	w.call("UsageService/RecordUsage", req, &ringmodv1.RecordUsageResponse{})
}

// The scrubber and the auditor start at random times within firstChecks, and then run hourly. A measurement that
// begins or ends in such a period would count their rows only in some runs.
const firstChecks = 20 * time.Minute

// rowsRead returns the index rows that n1 reads for each operation.
func (w *grownWorld) rowsRead() map[string]int64 {
	n1, n2, rows := w.machines["n1"], w.machines["n2"], map[string]int64{}
	measure := func(name string, operation func()) {
		p := n1.running
		before := p.handle.Tables().Stats().RowsRead
		if operation(); n1.running != p {
			before = 0
		}
		rows[name] = n1.running.handle.Tables().Stats().RowsRead - before
	}
	w.killAll() // so that the nodes have confirmed each other's download records
	w.startAll()
	m := grownVersion(4)
	reader := &ringmodv1.Viewer{Read: []*ringmodv1.PatternSet{{Include: grownVersion(6).Path}}}
	for _, q := range []struct {
		name, method string
		req, resp    proto.Message
	}{
		{"page of versions", "InventoryService/ListVersions", &ringmodv1.ListVersionsRequest{InUse: true}, &ringmodv1.ListVersionsResponse{}},
		{"pattern", "InventoryService/ListVersions", &ringmodv1.ListVersionsRequest{Pattern: m.Path}, &ringmodv1.ListVersionsResponse{}},
		{"restricted token", "InventoryService/ListVersions", &ringmodv1.ListVersionsRequest{Viewer: reader}, &ringmodv1.ListVersionsResponse{}},
		{"search", "InventoryService/ListModules", &ringmodv1.ListModulesRequest{Search: "absent"}, &ringmodv1.ListModulesResponse{}},
		{"private modules", "InventoryService/ListModules", &ringmodv1.ListModulesRequest{Private: true, PageSize: 5}, &ringmodv1.ListModulesResponse{}},
		{"uses", "ImpactService/Uses", &ringmodv1.UsesRequest{Module: m.Path}, &ringmodv1.UsesResponse{}},
		{"page of many users", "ImpactService/Uses", &ringmodv1.UsesRequest{Module: grownVersion(0).Path, PageSize: 10}, &ringmodv1.UsesResponse{}},
		{"vuln", "ImpactService/Vulns", &ringmodv1.VulnsRequest{}, &ringmodv1.VulnsResponse{}},
		{"explain", "AdminService/Held", &ringmodv1.HeldRequest{Name: m.Path}, &ringmodv1.HeldResponse{}},
		{"audit", "AdminService/Audit", &ringmodv1.AuditRequest{Modules: []string{m.Path}, Now: true}, &ringmodv1.AuditResponse{}},
		{"status", "AdminService/Status", &ringmodv1.StatusRequest{}, &ringmodv1.StatusResponse{}}, // with capacity and traffic
		{"changes", "ChangeService/ListChanges", &ringmodv1.ListChangesRequest{}, &ringmodv1.ListChangesResponse{}},
		{"import", "AdminService/Import", &ringmodv1.ImportRequest{Target: grownPrivate + "/new/@v/v1.0.0.mod", Data: []byte("module " + grownPrivate + "/new\n"), Last: true}, &ringmodv1.ImportResponse{}},
	} {
		measure(q.name, func() { w.call(q.method, q.req, q.resp) })
	}
	rows["search"] -= int64(w.versions / 2) // it reads each module's path
	w.sleep(firstChecks)
	measure("return of a peer", func() {
		w.kill(n2)
		w.recordDownloads(0, 10, "ada")
		w.sleep(time.Minute)
		w.startAll()
	})
	w.archiving = true
	w.killAll()
	w.startAll()
	measure("start after a kill", func() {
		w.killAll()
		w.startAll()
	})
	measure("idle time", func() { w.sleep(firstChecks + time.Hour) })
	return rows
}

func TestRowsReadByQuestionsAndBackgroundWorkDoNotGrowWithTheStore(t *testing.T) {
	t.Parallel()
	weeklyIfRaced(t, time.Wednesday)
	const few, many = 2200, 6200
	var small, large map[string]int64
	withGrownWorld(t, few, func(w *grownWorld) { small = w.rowsRead() })
	withGrownWorld(t, many, func(w *grownWorld) { large = w.rowsRead() })
	for name, rows := range large {
		t.Logf("%s: %d and %d rows", name, small[name], rows)
		// The smallest walk reads one row per module, which has six files.
		const addedFiles = 3 * (many - few)
		fromMemory := name == "status" || name == "changes"
		if (rows == 0 && !fromMemory) || rows-small[name] > addedFiles/8 {
			t.Errorf("%s read %d rows with %d versions, and %d with %d", name, small[name], few, rows, many)
		}
	}
}

// wantAnswers checks the results that come from derived tables.
func (w *grownWorld) wantAnswers(when string, since time.Time) {
	w.t.Helper()
	var got, want []string
	for n := 7; n < w.versions; n += 8 {
		want = append(want, grownVersion(n).String())
	}
	for req, more := (&ringmodv1.UsesRequest{Module: grownVersion(0).Path, PageSize: 50}), true; more; more = req.GetPageToken() != "" {
		resp := &ringmodv1.UsesResponse{}
		w.call("ImpactService/Uses", req, resp)
		for _, r := range resp.GetRequirements() {
			got = append(got, r.GetBy().GetPath()+"@"+r.GetBy().GetVersion())
		}
		req.PageToken = resp.GetNextPageToken()
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("%s: %d dependents, want %d", when, len(got), len(want))
	}
	last, found := grownVersion(w.versions-1), &ringmodv1.ListModulesResponse{}
	if w.call("InventoryService/ListModules", &ringmodv1.ListModulesRequest{Search: path.Base(last.Path)}, found); len(found.GetModules()) != 1 {
		w.t.Errorf("%s: the search for %s found %v", when, last.Path, found)
	}
	ages := &ringmodv1.AgesResponse{}
	w.call("AgeService/Ages", &ringmodv1.AgesRequest{Module: grownVersion(6).Path, Versions: []string{"v1.0.0"}}, ages)
	if got := ages.GetAges(); len(got) != 1 || !got[0].GetSighted() || got[0].GetSince().AsTime().After(since) {
		w.t.Errorf("%s: got the ages %v, want one before %v", when, got, since)
	}
	for _, m := range w.nodes("") {
		rows, _, err := m.running.handle.Tables().Scan(downloads.Table, "", 2*w.versions)
		evidence, fileErr := os.ReadFile(filepath.Join(m.disk.dir, "ages"))
		indexed, sighted := int(m.running.metric("ringmod_module_index_versions")), bytes.Contains(evidence, []byte(last.Path+" "+last.Version))
		if w.must(errors.Join(err, fileErr)); len(rows) != w.versions || indexed != w.versions || !sighted {
			w.t.Errorf("%s: of %d versions, %s has %d download records and %d in its index; the last has an age: %t", when, w.versions, m.id, len(rows), indexed, sighted)
		}
	}
}

func TestLargeStoreAnswersCorrectlyAfterRestartsRestoresAndARollback(t *testing.T) {
	t.Parallel()
	weeklyIfRaced(t, time.Monday)
	withGrownWorld(t, 2200, func(w *grownWorld) {
		since, n1, backup := time.Now(), w.machines["n1"], filepath.Join(w.dir, "backup")
		w.wantAnswers("at first", since)
		addVersions := func(whileStopped func()) {
			w.killAll()
			w.grow(w.versions + 8)
			whileStopped()
			w.startAll()
			w.recordDownloads(w.versions-8, w.versions, "ci")
			w.sleep(time.Minute)
		}
		addVersions(func() { w.must(os.CopyFS(backup, os.DirFS(n1.disk.dir))) })
		w.wantAnswers("after a full restart", since)

		addVersions(func() { // an older release logs no changes
			for _, m := range w.nodes("") {
				db, err := bolt.Open(filepath.Join(m.disk.dir, "index.db"), 0o600, nil)
				w.must(err)
				w.must(errors.Join(db.Update(func(tx *bolt.Tx) error {
					log := tx.Bucket([]byte(changes.Table))
					return log.Put([]byte(changes.HeadKey), w.headOf(backup))
				}), db.Close()))
			}
		})
		w.wantAnswers("after a rollback", since)

		w.killAll()
		w.must(errors.Join(os.RemoveAll(n1.disk.dir), os.Rename(backup, n1.disk.dir)))
		w.startAll()
		w.wantAnswers("after the restore of an old directory", since)

		w.killAll()
		w.wipe(n1)
		w.startAll()
		w.wantAnswers("with an emptied node", since)

		w.killAll()
		w.must(os.Remove(filepath.Join(n1.disk.dir, "index.db")))
		w.startAll()
		w.wantAnswers("after the loss of an index", since)
	})
}

// headOf returns the head of the log of changes in a data directory.
func (w *grownWorld) headOf(dir string) (head []byte) {
	db, err := bolt.Open(filepath.Join(dir, "index.db"), 0o600, &bolt.Options{ReadOnly: true})
	w.must(err)
	w.must(errors.Join(db.View(func(tx *bolt.Tx) error {
		head = bytes.Clone(tx.Bucket([]byte(changes.Table)).Get([]byte(changes.HeadKey)))
		return nil
	}), db.Close()))
	return head
}
