package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

// zipSizes are the zip sizes of the modules in bytes, most popular module first. They lie on both
// sides of each size threshold in ringmod: for inlining in a gRPC header, caching in gateway
// memory, withholding the end of a zip until it is verified, and splitting into chunks.
var zipSizes = [...]int64{3 << 10, 180 << 10, 700 << 10, 20 << 10, 90 << 10, 300 << 10}

// infoTime is the timestamp in all .info files.
var infoTime = time.Date(2024, 1, 2, 3, 4, 5, 0, time.UTC)

// contentCache memoizes generated files, which are identical for all seeds.
var contentCache sync.Map

func modulePath(i int) string { return fmt.Sprintf("example.com/m%d", i) }

func versionOf(n int) string { return fmt.Sprintf("v1.%d.0", n) }

// licensedModule is the first of the modules that have a license file.
const licensedModule = 4

// licenseOf returns the license of a version, which is also the text of its license file, or "none".
func licenseOf(m module.Version) string {
	switch {
	case m.Path != modulePath(licensedModule) && m.Path != modulePath(licensedModule+1):
		return "none"
	case m.Version == versionOf(1):
		return "GPL-3.0"
	}
	return "MIT"
}

// scanLicense replaces the worker process.
func scanLicense(_ context.Context, text []byte) (licensescan.Match, error) {
	return licensescan.Match{IDs: []string{string(text)}, Recognized: true}, nil
}

// contentOf returns the correct content of one file of version m.
func contentOf(m module.Version, size int64, ext string) []byte {
	once := sync.OnceValue(func() []byte {
		files := map[string]string{"go.mod": "module " + m.Path + "\n// " + m.Version + "\n", "m.go": fmt.Sprintf("package m // %s\n", m)}
		if id := licenseOf(m); id != "none" {
			files["LICENSE"] = id
		}
		data, err := upstreamtest.Module{Path: m.Path, Version: m.Version, Time: infoTime, Pad: size, Files: files}.File(ext)
		if err != nil {
			panic(err)
		}
		return data
	})
	f, _ := contentCache.LoadOrStore(fmt.Sprint(m, size, ext), once)
	return f.(func() []byte)()
}

// catalog records when each upstream version was published. Versions are never removed.
type catalog struct {
	mu        sync.Mutex // guards published
	published [len(zipSizes)][]time.Time
}

// publish publishes the next version of module i.
func (c *catalog) publish(i int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.published[i] = append(c.published[i], time.Now())
}

// count returns how many versions of module i are published.
func (c *catalog) count(i int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.published[i])
}

// publishedAt returns when version n of module i was published. It returns false if that version is
// not published yet.
func (c *catalog) publishedAt(i, n int) (time.Time, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n < 0 || n >= len(c.published[i]) {
		return time.Time{}, false
	}
	return c.published[i][n], true
}

// indexOf returns the indexes of t's module and version in the catalog. Both are -1 for an unknown
// module. The version is -1 if t is mutable or its version is not of the form v1.N.0.
func indexOf(t target.Target) (mod, version int) {
	if _, err := fmt.Sscanf(t.Path, "example.com/m%d", &mod); err != nil || mod < 0 || mod >= len(zipSizes) {
		return -1, -1
	}
	if _, err := fmt.Sscanf(t.Version, "v1.%d.0", &version); err != nil || !t.Kind.Immutable() {
		return mod, -1
	}
	return mod, version
}

// lookup returns upstream's current content for t, or nil if it has none.
func (c *catalog) lookup(t target.Target) []byte {
	mod, version := indexOf(t)
	if mod < 0 {
		return nil
	}
	n := c.count(mod)
	if !t.Kind.Immutable() {
		return mutableContent(t, mod, n)
	}
	if version < 0 || version >= n {
		return nil
	}
	return immutableContent(t, mod)
}

// immutableContent returns the correct content of t, whether or not it has been published.
func immutableContent(t target.Target, mod int) []byte {
	name := t.String()
	return contentOf(t.Module(), zipSizes[mod], name[strings.LastIndexByte(name, '.'):])
}

// mutableContent returns upstream's response for t when n versions are published.
func mutableContent(t target.Target, mod, n int) []byte {
	if n == 0 {
		return nil
	}
	if t.Kind != target.List {
		return contentOf(module.Version{Path: modulePath(mod), Version: versionOf(n - 1)}, 0, ".info")
	}
	var list strings.Builder
	for i := range n {
		list.WriteString(versionOf(i) + "\n")
	}
	return []byte(list.String())
}

// versionCountOf is the inverse of mutableContent. Given a response body for the mutable target t,
// it returns how many versions upstream had published at the time, or -1 if upstream cannot have
// sent that body.
func versionCountOf(t target.Target, body []byte) int {
	if t.Kind == target.List {
		n := strings.Count(string(body), "\n")
		if mod, _ := indexOf(t); mod >= 0 && string(mutableContent(t, mod, n)) == string(body) {
			return n
		}
		return -1
	}
	var info struct{ Version string }
	var n int
	if json.Unmarshal(body, &info) != nil {
		return -1
	}
	if _, err := fmt.Sscanf(info.Version, "v1.%d.0", &n); err != nil {
		return -1
	}
	return n + 1
}

// file returns the target for one file of a version. ext is ".info", ".mod" or ".zip".
func file(mod, version int, ext string) target.Target {
	return target.MustParse(modulePath(mod) + "/@v/" + versionOf(version) + ext)
}

// maxVersions is the maximum number of versions of a module in plans from generatePlan.
const maxVersions = 12
