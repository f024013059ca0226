package systest

import (
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
)

// A few seconds after a node has fetched a zip, it fetches the version's other files, the module's list,
// and the .mod and .info files of the latest version (see package completion). A test that counts
// upstream requests or stored files must wait for that, or count by file.

// Lists returns the targets of the version lists of the objects' modules.
func (o Objects) Lists() []string {
	lists := map[string]bool{}
	for name := range o {
		lists[path.Dir(name)+"/list"] = true
	}
	return slices.Sorted(maps.Keys(lists))
}

// WaitForCompletion is like [WaitForCopies], but also waits for the lists of the objects' modules. If the
// objects include the .mod and .info files of each zip and latest version, nothing is left to fetch.
func WaitForCompletion(t *testing.T, c *harness.Cluster, objects Objects) {
	t.Helper()
	waitForReplicas(t, c, slices.AppendSeq(objects.Lists(), maps.Keys(objects)))
}

// WaitForStored waits until a data directory has the given files and lists.
func WaitForStored(t *testing.T, dataDir string, names ...string) {
	t.Helper()
	for _, name := range names {
		Within(t, Timeout, name+" to be stored", func() error {
			_, err := os.Stat(filepath.Join(dataDir, "objects", filepath.FromSlash(name)))
			return err
		})
	}
}

// WithoutLists omits the upstream requests for version lists. It is for tests whose clients request no list, and
// that cannot use [WaitForCompletion]. For example, nodes find the zips of [Place] only in a periodic pass.
func WithoutLists(requests []string) []string {
	return slices.DeleteFunc(slices.Clone(requests), func(r string) bool { return strings.HasSuffix(r, "/@v/list") })
}
