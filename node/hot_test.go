package node_test

import (
	"bytes"
	"crypto/sha256"
	"io"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/local"
)

func TestValidHotCopyIsServedButNotAddedToTheMainStore(t *testing.T) {
	t.Parallel()
	zip, h1 := zipOf(t, 0)
	records := storetest.NewDisk(t)
	_, db := newFakeSumdb(t, records, local.NewWriteBehind(records, nil), zip)
	for _, test := range []struct {
		what, name, data string
		ok               bool
	}{
		{"a zip", zipName, string(zip), true},
		{"invalid zip", zipName, "x", false},
		{"a go.mod", modName, modBody, true},
		{"invalid go.mod", modName, "<html>", false},
		{"a tile", tileName, "x", false},
		{"a list", someList, "v1.0.0\n", false},
	} {
		t.Run(test.what, func(t *testing.T) {
			t.Parallel()
			area := storetest.NewDisk(t)
			n, mem := newNode(t, node.Config{Peers: newPeers(t), Databases: []*sumdb.DB{db}, Hot: area})
			name, body := target.MustParse(test.name), &closeCounter{Reader: bytes.NewReader([]byte(test.data))}
			obj := &cacheapi.Object{Size: int64(len(test.data)), SHA256: sha256.Sum256([]byte(test.data)), Body: body}
			if test.name == zipName {
				obj.H1 = h1
			}
			if err := n.TakeHot(t.Context(), name, obj); err == nil != test.ok {
				t.Errorf("got %v, want %v", err, test.ok)
			}
			if body.closes == 0 {
				t.Error("the body was not closed")
			}
			if _, err := mem.Stat(test.name); err == nil {
				t.Error("the hot copy is in the main store")
			}
			got, err := n.Get(t.Context(), cacheapi.Request{Target: name, Mode: cacheapi.Peek})
			if !test.ok {
				if err == nil {
					t.Error("the rejected copy is served")
				}
				return
			}
			if err != nil || got.Source != cacheapi.Disk {
				t.Fatalf("a peek afterwards: %+v, %v", got, err)
			}
			defer got.Body.Close()
			if b, err := io.ReadAll(got.Body); err != nil || string(b) != test.data {
				t.Errorf("got %d bytes, %v, want %d", len(b), err, len(test.data))
			}
		})
	}
}
