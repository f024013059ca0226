package node_test

import (
	"bytes"
	"crypto/sha256"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/local"
)

const (
	lookupName = "sumdb/sum.example.com/lookup/example.com/m@v1.0.0"
	tileName   = "sumdb/sum.example.com/tile/8/0/000.p/1"
	someList   = "example.com/m/@v/list"
)

// closeCounter is a body that counts calls to Close.
type closeCounter struct {
	io.Reader

	closes int
}

func (c *closeCounter) Close() error {
	c.closes++
	return nil
}

func TestCopyFromAPeerIsStoredOnlyIfValidAndNotAlreadyPresent(t *testing.T) {
	t.Parallel()
	zip, h1 := zipOf(t, 0)
	evil, err := upstreamtest.Module{Path: modPath, Version: modVers, Files: map[string]string{"go.mod": modBody, "evil.go": "package evil\n"}}.File(".zip")
	if err != nil {
		t.Fatal(err)
	}
	mem := storetest.NewDisk(t)
	_, db := newFakeSumdb(t, mem, local.NewWriteBehind(mem, nil), zip)
	for _, test := range []struct {
		what, name, data string
		h1               string
		verified         bool
		sizeDelta        int64 // added to the declared size
		existing         string
		want             string // content stored afterwards; empty for none
		ok               bool
	}{
		{what: "a zip", name: zipName, data: string(zip), h1: h1, want: string(zip), ok: true},
		{what: "a verified zip", name: zipName, data: string(zip), h1: h1, verified: true, want: string(zip), ok: true},
		{what: "a zip that does not match the checksum database", name: zipName, data: string(evil), h1: h1},
		{what: "invalid zip", name: zipName, data: "x"},
		{what: "a short zip", name: zipName, data: string(zip), h1: h1, sizeDelta: 1},
		{what: "zip already stored", name: zipName, data: string(zip), h1: h1, existing: "this one", want: "this one", ok: true},
		{what: "a go.mod", name: modName, data: modBody, want: modBody, ok: true},
		{what: "invalid go.mod", name: modName, data: "<html>"},
		{what: "go.mod already stored", name: modName, data: modBody, existing: "this one", want: "this one", ok: true},
		{what: "a long go.mod", name: modName, data: modBody + strings.Repeat("//\n", 6<<20)},
		{what: "a lookup", name: lookupName, data: "1\nexample.com/m v1.0.0 h1:x\n\ngo.sum database tree\n", want: "1\nexample.com/m v1.0.0 h1:x\n\ngo.sum database tree\n", ok: true},
		{what: "invalid lookup", name: lookupName, data: "<html>"},
		{what: "a tile", name: tileName, data: strings.Repeat("x", 32), want: strings.Repeat("x", 32), ok: true},
		{what: "invalid tile", name: tileName, data: "x"},
		{what: "tile of an unknown database", name: strings.Replace(tileName, "sum.", "other.", 1), data: strings.Repeat("x", 32)},
		{what: "a tree head", name: "sumdb/sum.example.com/latest", data: "x"},
		{what: "invalid list", name: someList, data: "<html>"},
	} {
		t.Run(test.what, func(t *testing.T) {
			t.Parallel()
			n, mem := newNode(t, node.Config{Peers: newPeers(t), Databases: []*sumdb.DB{db}})
			if test.existing != "" {
				storetest.Put(t, mem, test.name, test.existing, "")
			}
			body := &closeCounter{Reader: bytes.NewReader([]byte(test.data))}
			obj := &cacheapi.Object{
				Size: int64(len(test.data)) + test.sizeDelta, SHA256: sha256.Sum256([]byte(test.data)), H1: test.h1, Verified: test.verified, Body: body,
			}
			if err := n.Take(t.Context(), target.MustParse(test.name), obj); err == nil != test.ok {
				t.Errorf("got %v, want %v", err, test.ok)
			}
			if body.closes == 0 {
				t.Error("the body was not closed")
			}
			if test.want == "" {
				if _, err := mem.Stat(test.name); err == nil {
					t.Error("it was stored")
				}
				return
			}
			storetest.Want(t, mem, test.name, test.want)
		})
	}
}

func TestListFromAPeerReplacesTheStoredOneOnlyIfNewer(t *testing.T) {
	t.Parallel()
	n, mem := newNode(t, node.Config{Peers: newPeers(t)})
	for _, test := range []struct {
		data string
		age  time.Duration
		want string
	}{
		{"v1.0.0\n", time.Hour, "v1.0.0\n"}, {"v1.0.0\nv1.1.0\n", time.Minute, "v1.0.0\nv1.1.0\n"}, {"v1.0.0\n", 30 * time.Minute, "v1.0.0\nv1.1.0\n"},
	} {
		obj := &cacheapi.Object{Size: int64(len(test.data)), Age: test.age, Body: &closeCounter{Reader: strings.NewReader(test.data)}}
		if err := n.Take(t.Context(), target.MustParse(someList), obj); err != nil {
			t.Fatal(err)
		}
		doc, err := mem.Document(someList)
		if err != nil || string(doc.Body) != test.want {
			t.Errorf("age %v: %q, %v, want %q", test.age, doc.Body, err, test.want)
		}
	}
}
