package document

import (
	"os"
	"testing"
	"testing/fstest"

	"github.com/ringmod/ringmod/internal/store"
)

func TestCachedVersionsIncludeFilesThatAnIndexRebuildHasNotReached(t *testing.T) {
	t.Parallel()
	dir, resume := t.TempDir(), make(chan struct{})
	if err := os.CopyFS(dir, fstest.MapFS{"objects/example.com/lib/@v/v1.0.0.info": {}}); err != nil {
		t.Fatal(err)
	}
	disk, err := store.OpenDisk(store.DiskConfig{Dir: dir, Inspect: func(string, *os.File) (store.Proof, error) {
		<-resume
		return store.Proof{}, nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	defer close(resume)
	d := newDocuments(t, unreachableUpstream{}, nil)
	d.Files.Store = store.Watch(disk, func(store.Entry) {})
	if cached := d.factsOf(t.Context(), "example.com/lib", nil).cached; len(cached) != 1 {
		t.Errorf("got %v", cached)
	}
}
