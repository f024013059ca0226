package sim

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulnsync"
)

// Directories of vulnerability records.
const (
	firstFeed = "first" // configured from the start
	laterFeed = "later" // added when the nodes restart
)

// vulnTransport is a process's route to the source of the main database.
type vulnTransport struct {
	source    http.Handler
	reachable func(*http.Request) bool
}

// RoundTrip implements http.RoundTripper.
func (v vulnTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if !v.reachable(req) {
		return nil, errors.New("no route to the source")
	}
	recorder := httptest.NewRecorder()
	v.source.ServeHTTP(recorder, req)
	return recorder.Result(), nil
}

// record returns the advisory as its source has it. The grace period has always ended.
func (a *advisory) record() vulndbtest.Record {
	return vulndbtest.Record{
		ID: a.id, Module: a.module, Introduced: a.introduced, Fixed: a.fixed, Unreviewed: !a.reviewed,
		Published: a.published.AddDate(-1, 0, 0), Modified: a.published,
	}
}

// publishRecord adds a record to its source, even if the source is failing.
func (w *coverageWorld) publishRecord(a *advisory) {
	a.published = time.Now()
	w.update(func() { w.advisories = append(w.advisories, a) })
	if a.feed == mainFeed {
		w.serveMain()
		return
	}
	record := a.record()
	data := record.JSON()
	switch {
	case !a.malformed:
	case a.reviewed:
		record.Introduced = "last spring"
		data = record.JSON()
	default:
		data = data[:len(data)/2]
	}
	w.writeRecord(a, data)
}

// writeRecord replaces a record's file atomically, because nodes may be reading the directory.
func (w *coverageWorld) writeRecord(a *advisory, data []byte) {
	dir, temp := w.feedDir(a.feed, w.failing[a.feed]), filepath.Join(w.dir, "record")
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(temp, data, 0o600), os.Rename(temp, filepath.Join(dir, a.id+".json"))); err != nil {
		w.t.Fatal(err)
	}
}

// feedDir returns the path of a directory of records. Nodes do not find an unmounted one.
func (w *coverageWorld) feedDir(feed string, unmounted bool) string {
	if unmounted {
		feed += ".unmounted"
	}
	return filepath.Join(w.dir, feed)
}

// mainDatabase returns the current content of the main database.
func (w *coverageWorld) mainDatabase() (modified time.Time, records []vulndbtest.Record) {
	for _, a := range w.advisories {
		if a.feed == mainFeed {
			modified, records = a.published, append(records, a.record())
		}
	}
	return modified, records
}

func (w *coverageWorld) serveMain() {
	if w.failing[mainFeed] {
		w.source.Fail()
		return
	}
	modified, records := w.mainDatabase()
	w.source.Set(modified, records...)
}

// setFailing makes the main source return errors or a directory disappear, or ends that fault.
func (w *coverageWorld) setFailing(feed string, failing bool) {
	if w.failing[feed] == failing {
		return
	}
	if w.failing[feed] = failing; feed == mainFeed {
		w.serveMain()
	} else if err := os.Rename(w.feedDir(feed, !failing), w.feedDir(feed, failing)); err != nil {
		w.t.Fatal(err)
	}
}

// repairFeeds ends the faults of all sources and corrects their malformed records.
func (w *coverageWorld) repairFeeds() {
	for _, a := range w.advisories {
		if w.setFailing(a.feed, false); a.malformed {
			w.writeRecord(a, a.record().JSON())
		}
	}
}

// sourceList returns the value of --vulndb for a node that starts now.
func (w *coverageWorld) sourceList() string {
	list := []string{vulndbtest.SourceName}
	for _, feed := range w.directories {
		list = append(list, vulndbtest.FileURL(w.feedDir(feed, false)))
	}
	return strings.Join(list, ",")
}

// addFeed restarts the running nodes with another directory, with a pause after each.
func (w *coverageWorld) addFeed(feed string, pause time.Duration) {
	w.directories = append(w.directories, feed)
	for _, m := range w.nodes("") {
		if m.running != nil {
			w.kill(m)
			w.observe()
			w.restart(m)
			w.sleep(pause)
		}
	}
	w.update(func() { w.feeds[feed] = time.Now() })
}

// exportSnapshot returns a function that imports, at a node, the main database as another cluster
// would export it now. That cluster has none of this one's directories.
func (w *coverageWorld) exportSnapshot() func(*machine) {
	modified, records := w.mainDatabase()
	s := vulndbtest.Next(w.t, nil, modified, time.Now(), slices.Clone(records)...)
	w.update(func() { w.snapshots = append(w.snapshots, time.Now()) })
	return func(node *machine) {
		err := w.connect(node, func(ctx context.Context, conn grpc.ClientConnInterface) error {
			resp, err := vulnsync.Upload(ctx, conn, s)
			if err == nil && !resp.GetStored() {
				return fmt.Errorf("the node has a snapshot of %v", resp.GetInfo().GetModified().AsTime().Sub(w.start))
			}
			return err
		})
		w.event("import of the snapshot of %v at %s: error %v", modified.Sub(w.start), node.id, err)
	}
}
