package chaos

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/archive/archivetest"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const (
	// chaosPrivate is the prefix of the modules that are published or imported. Upstream has none of them.
	chaosPrivate = "example.com/private"
	chaosBucket  = "modules"
	// cachedAbsence is how long a member that was not notified of a publish may keep serving a
	// cached 404.
	cachedAbsence = 130 * time.Second
)

// chaosArchive is the archive bucket, with a record of the files published or imported into it.
type chaosArchive struct {
	*archivetest.Server

	endpoints []string       // URL of the bucket at each site
	modules   int            // number of modules that newModule has returned
	uploads   sync.WaitGroup // uploads in progress

	mu    sync.Mutex // guards acked
	acked []ackedFile
}

// ackedFile is a file whose publish or import succeeded.
type ackedFile struct {
	name       string
	sum        [32]byte
	begun, end time.Time
}

func (a *chaosArchive) acknowledge(name string, content []byte, begun time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.acked = append(a.acked, ackedFile{name, sha256.Sum256(content), begun, time.Now()})
}

func (a *chaosArchive) files() []ackedFile {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.acked)
}

// newModule returns a private module that does not exist yet.
func (a *chaosArchive) newModule() upstreamtest.Module {
	a.modules++
	return upstreamtest.Module{Path: fmt.Sprintf("%s/m%d", chaosPrivate, a.modules), Version: "v1.0.0", Pad: 200 << 10}
}

// filesOfVariant returns the .mod and .zip files of m, by object name. Each variant number yields
// different contents for the same version.
func filesOfVariant(t *testing.T, m upstreamtest.Module, variant int) map[string][]byte {
	t.Helper()
	m.Files = map[string]string{"go.mod": fmt.Sprintf("module %s\n\n// variant %d\n", m.Path, variant)}
	files := map[string][]byte{}
	for _, ext := range []string{".mod", ".zip"} {
		data, err := m.File(ext)
		if err != nil {
			t.Fatal(err)
		}
		files[m.Path+"/@v/"+m.Version+ext] = data
	}
	return files
}

type bucketFault = func(*archivetest.Server, http.ResponseWriter, *http.Request) bool

// archiveEvents returns events that publish a module, import modules, or make the bucket fail. Each
// bucket fault also starts a publish and an import.
func (c *chaos) archiveEvents() []event {
	slowDown := archivetest.RefuseWith(http.StatusServiceUnavailable, "SlowDown")
	fault := func(name string, f bucketFault) event {
		return event{name, func() { c.breakArchive(name, f) }}
	}
	return []event{
		{"publish", c.publish},
		{"import", c.importModules},
		fault("archive is down", slowDown),
		fault("archive throttles or stalls some requests", func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
			if rand.IntN(5) == 0 {
				time.Sleep(3 * time.Second)
			}
			return rand.IntN(5) == 0 && slowDown(s, w, r)
		}),
		fault("archive loses write responses and refuses deletes", func(s *archivetest.Server, w http.ResponseWriter, r *http.Request) bool {
			if r.Method == http.MethodPut && rand.IntN(2) == 0 {
				s.Apply(httptest.NewRecorder(), r)
				panic(http.ErrAbortHandler)
			}
			return r.Method == http.MethodDelete && archivetest.RefuseWith(http.StatusForbidden, "AccessDenied")(s, w, r)
		}),
	}
}

func (c *chaos) breakArchive(name string, fault bucketFault) {
	c.logf("%s", name)
	c.archive.Trouble(fault)
	c.broken["archive"] = activeFault{heal: func() { c.archive.Trouble(nil) }}
	c.publish()
	c.importModules()
}

// publish concurrently uploads one version through all gateways, with different content for each
// gateway. At most one upload is allowed to succeed.
func (c *chaos) publish() {
	m, begun := c.archive.newModule(), time.Now()
	name := m.Path + "/@v/" + m.Version + ".zip"
	for i, gateway := range c.gateways {
		files := filesOfVariant(c.t, m, i)
		c.archive.uploads.Go(func() {
			status, text := chaosRequest(c.t.Context(), gateway, http.MethodPut, "-/publish/"+name, files[name])
			c.logf("publish %s at %s: %d %s", m.Path, gateway.Name, status, bytes.TrimSpace(text))
			if status == http.StatusCreated || status == http.StatusOK {
				for name, content := range files {
					c.archive.acknowledge(name, content, begun)
				}
			}
		})
	}
}

// importModules writes new private modules to a directory and runs 'ringmod import' on it in the
// background, at a random node.
func (c *chaos) importModules() {
	dir, files, begun := c.t.TempDir(), map[string][]byte{}, time.Now()
	for range 5 {
		for name, content := range filesOfVariant(c.t, c.archive.newModule(), 0) {
			files[name] = content
			path := filepath.Join(dir, filepath.FromSlash(name))
			if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
				c.t.Fatal(err)
			}
			if err := os.WriteFile(path, content, 0o600); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	node := c.cluster.Member(c.choose(plainDisk))
	c.archive.uploads.Go(func() {
		ctx, cancel := context.WithTimeout(c.t.Context(), commandTimeout)
		defer cancel()
		status, text := node.Command(ctx, "import", dir)
		c.logf("import at %s exits with status %d: %.300q", node.Name, status, text)
		if status != 0 {
			return
		}
		for name, content := range files {
			c.archive.acknowledge(name, content, begun)
		}
	})
}

// chaosRequest sends a request with the publish token. It returns status 0 and the error text if no
// complete response arrives.
func chaosRequest(ctx context.Context, gateway *harness.Process, method, path string, content []byte) (status int, body []byte) {
	req, err := http.NewRequestWithContext(ctx, method, gateway.URL()+"/"+path, bytes.NewReader(content))
	if err != nil {
		return 0, []byte(err.Error())
	}
	req.SetBasicAuth("token", systest.PublishToken)
	resp, err := gateway.Client().Do(req)
	if err != nil {
		return 0, []byte(err.Error())
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err != nil {
		return 0, []byte(err.Error())
	}
	return resp.StatusCode, body
}

// watchUploads downloads successfully published or imported files until stop is closed. A request
// may fail during a fault, but must never return wrong content. A 404 or 410 is allowed only if the
// upload overlapped an outage and ended at most cachedAbsence ago.
func (c *chaos) watchUploads(stop <-chan struct{}, random *rand.Rand) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(100 * time.Millisecond):
		}
		files := c.archive.files()
		if len(files) == 0 {
			continue
		}
		f, gateway, start := systest.Pick(random, files), systest.Pick(random, c.gateways), time.Now()
		switch status, body := chaosRequest(c.t.Context(), gateway, http.MethodGet, f.name, nil); status {
		case http.StatusOK:
			if sha256.Sum256(body) != f.sum {
				c.t.Errorf("A2 %s: %s serves other content for %s than was acknowledged", start.Format(clockLayout), gateway.Name, f.name)
			}
		case http.StatusNotFound, http.StatusGone:
			c.purges.mu.Lock()
			missed := c.purges.outageDuring(f.begun, f.end)
			c.purges.mu.Unlock()
			if !missed || start.Sub(f.end) > cachedAbsence {
				c.t.Errorf("A3 %s: %s returns %d for %s, which was acknowledged: %s", start.Format(clockLayout), gateway.Name, status, f.name, body)
			}
		}
	}
}

// checkUploads verifies on a healthy cluster that the bucket and every gateway have all
// successfully published or imported files, and that the bucket has none of the purged ones.
func (c *chaos) checkUploads(purged []string) {
	for kind, upload := range map[string]func(){"publish": c.publish, "import": c.importModules} {
		before := len(c.archive.files())
		upload()
		c.archive.uploads.Wait()
		if len(c.archive.files()) == before {
			c.t.Errorf("%s fails on a healthy cluster", kind)
		}
	}
	files, stored := c.archive.files(), c.archive.Files()
	for _, f := range files {
		if stored[chaosBucket+"/"+f.name] == 0 {
			c.t.Errorf("A1 the archive lacks %s, which was acknowledged", f.name)
		}
		for _, gateway := range c.gateways {
			systest.Within(c.t, cachedAbsence, "A1 "+f.name+" to be served", func() error { return systest.FetchAndVerify(gateway, f.name, f.sum) })
		}
	}
	systest.Within(c.t, replicationTimeout, "A4 purged files to be deleted from the archive", func() error {
		stored := c.archive.Files()
		if i := slices.IndexFunc(purged, func(name string) bool { return stored[chaosBucket+"/"+name] > 0 }); i >= 0 {
			return fmt.Errorf("it has %s", purged[i])
		}
		return nil
	})
	c.t.Logf("%d files of %d private modules were acknowledged", len(files), c.archive.modules)
}
