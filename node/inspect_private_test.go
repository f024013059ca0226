package node_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/sumdb"
	"github.com/ringmod/ringmod/node/verify"
)

// membersFunc adapts a function to sumdb.Remote, for use as sumdb.Config.Members.
type membersFunc func(ctx context.Context, t target.Target) ([]byte, error)

func (f membersFunc) Fetch(ctx context.Context, t target.Target) ([]byte, error) { return f(ctx, t) }

// The name of a private module must not be sent even to other members.
func TestInspectDoesNotLookUpPrivateModules(t *testing.T) {
	t.Parallel()
	mem := store.NewMem()
	zip, _ := zipOf(t, 0)
	records, _ := newFakeSumdb(t, mem, node.NewWriteBehind(mem, nil), zip)
	lookups := 0
	files := &node.ChecksumFiles{Store: mem, Documents: mem, Writes: node.NewWriteBehind(mem, nil)}
	db, err := sumdb.New(sumdb.Config{Spec: records.spec, Remote: records, Storage: files, Heads: files, Members: membersFunc(
		func(context.Context, target.Target) ([]byte, error) {
			lookups++
			return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
		},
	)})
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
		i := node.NewInspector(verify.New(1))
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
