package differential

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// breakPacks sends the first half of each pack, calls midway, and then aborts the connection.
func breakPacks(midway func()) gitserver.Interceptor {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		whole := httptest.NewRecorder()
		next.ServeHTTP(whole, r)
		maps.Copy(w.Header(), whole.Header())
		w.WriteHeader(whole.Code)
		body := whole.Body.Bytes()
		start := bytes.Index(body, []byte("\x01PACK")) // sideband 1 carries the pack
		if start < 0 {
			w.Write(body)
			return
		}
		w.Write(body[:(start+len(body))/2])
		_ = http.NewResponseController(w).Flush()
		midway()
		panic(http.ErrAbortHandler)
	}
}

// pushUnfetched pushes a commit. It returns a question that needs it, and one of that question's files.
func (w *timeline) pushUnfetched() (q question, file string) {
	branch, c := w.repo.advance()
	if w.sometimes() {
		q = w.repo.byTag(w.repo.addTag(c))
	} else {
		w.repo.commit(branch, c) // c can now be fetched only with the history
		q = w.versionOf(c)
	}
	w.refresh()
	if !q.isVersion() {
		return q, q.file(".info")
	}
	return q, q.file(systest.Pick(w.random, extensions))
}

// cutFetch allows a request to fail while the host does, but not to be wrong. The next one must succeed.
func (w *timeline) cutFetch() {
	q, file := w.pushUnfetched()
	w.repo.server.Intercept(breakPacks(func() {}))
	resp := w.get(file)
	w.repo.server.Intercept(nil)
	w.t.Logf("cut all packs during %s: status %d", file, resp.Status)
	failures := []int{http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout}
	if !slices.Contains(failures, resp.Status) && !w.purged[q] {
		w.wantFile(file, resp, w.expected(q))
	}
	w.check(q)
}

// stopDuringFetch ends a node while a pack is half sent and its client has left.
func (w *timeline) stopDuringFetch() {
	q, file := w.pushUnfetched()
	client, leave := context.WithTimeout(w.t.Context(), systest.Timeout)
	defer leave()
	stalled := make(chan struct{})
	abort := sync.OnceFunc(func() { close(stalled) })
	defer abort()
	w.repo.server.Intercept(breakPacks(func() {
		leave()
		<-stalled
	}))
	_, err := systest.Digest(client, w.anyNode().URL()+"/"+file)
	w.t.Logf("stall all packs during %s: %v", file, err)
	node := w.stopNode()
	w.repo.server.Intercept(nil)
	abort()
	w.restart(node)
	w.check(q)
}

// stopIdleNode restarts a node. Any others must serve a new version while it is down.
func (w *timeline) stopIdleNode() {
	q, _ := w.pushUnfetched()
	node := w.stopNode()
	// An absent version gets 503 while a node that might have it is down, and so does one that only that node has.
	if len(w.cluster.Running()) > 0 && !slices.Contains(w.questions, q) && w.expected(q).exists() {
		w.check(q)
	}
	w.restart(node)
	w.check(q)
}

func (w *timeline) damageRunningNode() {
	w.damage(w.nodeWithClone())
	w.checkFetchedCommit()
}

func (w *timeline) damageStoppedNode() {
	node := w.stopNode()
	w.damage(node)
	w.restart(node)
	w.checkFetchedCommit()
}

// checkFetchedCommit requests a new version of a commit that a clone probably has.
func (w *timeline) checkFetchedCommit() {
	fetched := make(map[string]bool)
	for _, c := range w.stored {
		fetched[c.Origin.Hash] = true
	}
	commits := slices.DeleteFunc(slices.Clone(w.repo.commits), func(c *snapshot) bool { return !fetched[c.hash] })
	c := systest.Pick(w.random, append(commits, w.repo.anyCommit()))
	if w.sometimes() {
		w.check(w.versionOf(c))
	}
	w.checkUnlessCached(w.repo.byTag(w.repo.addTag(c)))
	w.refresh()
}

func (w *timeline) stopNode() *harness.Process {
	node := w.nodeWithClone()
	if w.sometimes() {
		w.awaitSmallFiles()
		w.t.Log("kill", node.Name)
		node.Kill()
	} else {
		w.t.Log("stop", node.Name)
		node.Stop()
	}
	return node
}

// awaitSmallFiles waits until the stored versions can survive a kill. A node serves a .info or .mod without
// waiting for its journal, and cannot fetch a lost one again once the commit has left the repository.
func (w *timeline) awaitSmallFiles() {
	for q := range w.stored {
		for _, name := range []string{q.file(".info"), q.file(".mod")} {
			systest.Eventually(w.t, name+" to reach a disk", func() bool {
				return w.isJournaled(name) || len(w.cluster.Holders(name)) > 0
			})
		}
	}
}

func (w *timeline) isJournaled(name string) bool {
	return slices.ContainsFunc(w.cluster.Running(), func(node *harness.Process) bool {
		journals, _ := filepath.Glob(filepath.Join(w.cluster.DataDir(node.Name), "journal", "*"))
		return slices.ContainsFunc(journals, func(file string) bool {
			data, _ := os.ReadFile(file) // a commit may have removed it
			return bytes.Contains(data, []byte(name))
		})
	})
}

func (w *timeline) restart(node *harness.Process) {
	w.t.Log("start", node.Name)
	w.cluster.Restart(node.Name)
	w.awaitCluster()
}

// nodeWithClone returns a node that has git objects, or any node if none has.
func (w *timeline) nodeWithClone() *harness.Process {
	nodes := slices.DeleteFunc(w.cluster.Running(), func(node *harness.Process) bool { return len(w.gitObjects(node)) == 0 })
	if len(nodes) == 0 {
		return w.anyNode()
	}
	return systest.Pick(w.noise, nodes)
}

var gitObjectFile = regexp.MustCompile(`/[0-9a-f]{2}/[0-9a-f]{38}$|\.pack$|\.idx$`)

// gitObjects returns a node's loose objects, packs and pack indexes. A running node may delete them at any time.
func (w *timeline) gitObjects(node *harness.Process) (files []string) {
	_ = filepath.WalkDir(filepath.Join(w.cluster.DataDir(node.Name), "direct"), func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() && gitObjectFile.MatchString(name) {
			files = append(files, name)
		}
		return nil
	})
	return files
}

// damage damages between one and all of a node's git object files, in the same way.
func (w *timeline) damage(node *harness.Process) {
	how := systest.Pick(w.random, []string{"empty", "truncate", "flip", "flip", "delete"})
	files := w.gitObjects(node)
	if len(files) == 0 {
		return
	}
	count := 1 + w.noise.IntN(1+w.noise.IntN(len(files)))
	w.t.Logf("damage %d of the %d git object files of %s: %s", count, len(files), node.Name, how)
	for _, i := range w.noise.Perm(len(files))[:count] {
		if err := w.damageFile(files[i], how); err != nil && !errors.Is(err, fs.ErrNotExist) {
			w.t.Fatal(err)
		}
	}
}

func (w *timeline) damageFile(name, how string) error {
	data, err := os.ReadFile(name)
	if err != nil || len(data) == 0 {
		return err
	}
	switch offset := w.noise.IntN(len(data)); how {
	case "delete":
		return os.Remove(name)
	case "empty":
		data = nil
	case "truncate":
		data = data[:offset]
	case "flip":
		data[offset] ^= 1 << w.noise.IntN(8)
	}
	if err := os.Chmod(name, 0o600); err != nil { // git makes its objects read-only
		return err
	}
	return os.WriteFile(name, data, 0o600)
}
