package systest

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/test/harness"
)

// A few seconds after a node has fetched a zip, it fetches the version's other files, the module's list,
// and the .mod and .info files of the latest version (see package completion). A test that counts
// upstream requests or stored files must wait for that, or count by file.

// FastCompletion has the flags for a cluster that must complete hundreds of modules. They raise
// its pace from 2 to 100 requests per second.
var FastCompletion = []string{"--host-rate", "25000"}

// WaitForCompletion is like [WaitForCopies], but also waits for the lists of the objects' modules. If the
// objects include the .mod and .info files of each zip and latest version, nothing is left to fetch.
func WaitForCompletion(t *testing.T, c *harness.Cluster, objects Objects) {
	t.Helper()
	WaitForCopies(t, c, objects)
	for name := range objects {
		list := path.Dir(name) + "/list"
		// One copy must do, because a failed announcement of a list is not retried.
		EventuallyWithin(t, 2*time.Minute, list+" to be stored", func() bool { return len(c.Holders(list)) > 0 })
	}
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

// WithoutLists omits the upstream requests for version lists. It is for tests whose clients request no list.
// A periodic pass fetches the lists for the zips of [Place], and those that were lost with a node.
func WithoutLists(requests []string) []string {
	return slices.DeleteFunc(slices.Clone(requests), func(r string) bool { return strings.HasSuffix(r, "/@v/list") })
}
