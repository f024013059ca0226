package sim

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/ringmod/ringmod/internal/cacheapi"
	downloads "github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/store/table/paths"
	"github.com/ringmod/ringmod/node/scrub"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// corruptRow breaks the checksum of a row on a stopped node.
func (w *grownWorld) corruptRow(id, bucket, key string) {
	w.t.Helper()
	disk := filepath.Join(w.machines[id].disk.dir, "index.db")
	db, err := bolt.Open(disk, 0o600, &bolt.Options{ReadOnly: true})
	w.must(err)
	var row []byte
	w.must(errors.Join(db.View(func(tx *bolt.Tx) error {
		row = append([]byte(key), tx.Bucket([]byte(bucket)).Get([]byte(key))...)
		return nil
	}), db.Close()))
	if len(row) == len(key) {
		w.t.Fatalf("%s has no row %q", bucket, key)
	}
	// A transaction would look like one of another release, and invalidate all derived state.
	data, err := os.ReadFile(disk)
	corrupt := bytes.Clone(row)
	corrupt[len(corrupt)-1]++
	w.must(errors.Join(err, os.WriteFile(disk, bytes.ReplaceAll(data, row, corrupt), 0o600)))
}

func (w *grownWorld) listInUse() error {
	return w.try("InventoryService/ListVersions", &ringmodv1.ListVersionsRequest{Pattern: grownVersion(6).Path, InUse: true}, &ringmodv1.ListVersionsResponse{})
}

func TestCorruptRowsAreRepairedOrReported(t *testing.T) {
	t.Parallel()
	withGrownWorld(t, 2200, func(w *grownWorld) {
		since, m := time.Now(), grownVersion(6)
		name := m.Path + "/@v/" + m.Version
		w.wantAnswers("at first", since)
		w.killAll() // so that the nodes have confirmed each other's download records
		w.startAll()
		w.killAll()
		w.corruptRow("n1", downloads.Table, name)
		for _, id := range []string{"n1", "n2"} {
			w.corruptRow(id, "objects", name+".zip")
			w.corruptRow(id, "dependents", grownVersion(0).Path+"\x00"+m.Path+"/@v/")
			w.corruptRow(id, paths.Table, paths.All+grownVersion(w.versions-1).Path+"/@v/")
		}
		w.startAll()
		_ = w.listInUse() // finds the damage
		w.sleep(time.Minute)
		w.wantAnswers("after the damage", since)
		_, err := w.machines["n1"].running.handle.Stat(name + ".zip")
		w.must(err)

		w.killAll()
		w.corruptRow("n1", downloads.Table, name)
		w.corruptRow("n2", downloads.Table, name)
		for range 2 {
			w.startAll()
			if err := w.listInUse(); !errors.Is(err, coverage.ErrPartial) {
				w.t.Errorf("after the loss of both copies of a download record, got %v", err)
			}
			w.sleep(time.Minute)
			w.killAll()
		}
	})
}

func TestLossOfAllIndexesIsAGapInTheDownloadRecords(t *testing.T) {
	t.Parallel()
	withGrownWorld(t, 8, func(w *grownWorld) {
		w.killAll()
		for _, m := range w.nodes("") {
			w.must(os.Remove(filepath.Join(m.disk.dir, "index.db")))
		}
		w.startAll()
		if err := w.listInUse(); !errors.Is(err, coverage.ErrPartial) {
			w.t.Errorf("got %v", err)
		}
		w.call("UsageService/AcceptLostDownloads", &ringmodv1.AcceptLostDownloadsRequest{}, &ringmodv1.AcceptLostDownloadsResponse{})
		w.killAll()
		w.startAll()
		w.must(w.listInUse())
	})
}

func TestNodeThatRebuildsItsIndexOverlooksNoFile(t *testing.T) {
	t.Parallel()
	withGrownWorld(t, 400, func(w *grownWorld) {
		n1, n2, last := w.machines["n1"], w.machines["n2"], grownVersion(w.versions-1)
		w.killAll()
		w.wipe(n2)
		w.must(os.Remove(filepath.Join(n1.disk.dir, "index.db")))
		n1.disk.slowChecks.Store(true)
		w.startAll()

		held, explained, status := &ringmodv1.HeldResponse{}, &ringmodv1.ExplainResponse{}, &ringmodv1.StatusResponse{}
		if w.call("AdminService/Held", &ringmodv1.HeldRequest{Name: last.Path}, held); len(held.GetVersions()) != 2 {
			w.t.Errorf("the cached versions are %q", held.GetVersions())
		}
		w.call("AdminService/Explain", &ringmodv1.ExplainRequest{Subject: &ringmodv1.ExplainRequest_Target{Target: last.Path + "/@v/" + last.Version + ".zip"}}, explained)
		if !slices.ContainsFunc(explained.GetObjects()[0].GetRanks(), func(r *ringmodv1.Rank) bool { return r.GetHolding().GetCopy() != nil }) {
			w.t.Errorf("explain finds no copy: %v", explained)
		}
		w.call("AdminService/Status", &ringmodv1.StatusRequest{}, status)
		if !slices.ContainsFunc(health.Judge(status, time.Now()).GetReasons(), func(r *ringmodv1.HealthReason) bool { return r.GetCode() == "index-rebuilding" }) {
			w.t.Errorf("the health is %v", health.Judge(status, time.Now()))
		}
		if err := n1.running.NodeRole.Scrubber.ScrubNow(w.t.Context(), 0, true, func(scrub.Progress) error { return nil }); cacheapi.ReasonOf(err) != cacheapi.Busy {
			w.t.Errorf("the scrub ends with %v", err)
		}

		life := n1.running.NodeRole.Life
		w.must(life.Drain(w.t.Context(), 0))
		w.sleep(2 * time.Minute)
		if h, _ := life.Handover(); h.Gone || h.Waiting == "" {
			w.t.Errorf("the drain does not wait: %+v", h)
		}
		n1.disk.slowChecks.Store(false)
		w.sleep(2 * time.Minute)
		if h, _ := life.Handover(); !h.Gone || n2.running.handle.Usage().Objects != int64(3*w.versions) {
			w.t.Errorf("the drain has handed over %d objects: %+v", n2.running.handle.Usage().Objects, h)
		}
	})
}
