package node_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/fill"
	"github.com/ringmod/ringmod/node/local"
)

// The name of a private module must not be sent even to other members.
func TestInspectDoesNotLookUpPrivateModules(t *testing.T) {
	t.Parallel()
	mem := storetest.NewDisk(t)
	zip, _ := zipOf(t, 0)
	records, _ := newFakeSumdb(t, mem, local.NewWriteBehind(mem, nil), zip)
	lookups := 0
	files := &node.ChecksumFiles{Store: mem, Documents: mem, Writes: local.NewWriteBehind(mem, nil)}
	fromMembers := func(context.Context, target.Target, cacheapi.Options) ([]byte, error) {
		lookups++
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
	}
	db, err := sumdb.New(sumdb.Config{Spec: records.spec, Fetch: records.Fetch, Files: files, Heads: files, FetchFromMembers: fromMembers})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte(modBody), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		private  string
		lookups  int
		verified bool
	}{{"example.com/*", 0, false}, {"corp.example", 1, true}} {
		i := fill.NewInspector(verify.New(1))
		i.Use([]*sumdb.DB{db}, test.private)
		f, err := os.Open(file)
		if err != nil {
			t.Fatal(err)
		}
		p, err := i.Inspect(modName, f)
		f.Close()
		if err != nil || p.H1 == "" || p.Verified != test.verified || lookups != test.lookups {
			t.Errorf("private %s: %+v, %v, %d lookups, want %d", test.private, p, err, lookups, test.lookups)
		}
	}
}
