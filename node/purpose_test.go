package node_test

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
)

// nodeEffects are the traces that a request leaves on a node.
type nodeEffects struct {
	isDownload       bool // a request for a zip is reported to Config.Requested
	isServing        bool // Node.Serving reports it
	sharesNotFound   bool // its 404 is given to the next client
	makesPermanent   bool // it stores a private .mod file
	storesPublicFile bool
}

func TestPurposeDecidesTheEffectsOfARequestOnANode(t *testing.T) {
	t.Parallel()
	files := &cacheapi.Import{Open: func(_ context.Context, t target.Target) (io.ReadCloser, int64, error) {
		if t.Kind != target.Mod || strings.HasSuffix(t.Path, "/late") {
			return nil, 0, &cacheapi.Error{Reason: cacheapi.NotFound, Text: "not in the bundle"}
		}
		text := "module " + t.Path + "\n"
		return io.NopCloser(strings.NewReader(text)), int64(len(text)), nil
	}}
	for name, test := range map[string]struct {
		req  cacheapi.Request
		want nodeEffects
	}{
		"client":     {cacheapi.Request{}, nodeEffects{isDownload: true, isServing: true, sharesNotFound: true, makesPermanent: true, storesPublicFile: true}},
		"prefetch":   {cacheapi.Request{Purpose: purpose.Prefetch}, nodeEffects{sharesNotFound: true, storesPublicFile: true}},
		"completion": {cacheapi.Request{Purpose: purpose.Completion}, nodeEffects{storesPublicFile: true}},
		"import":     {cacheapi.Request{Purpose: purpose.Import, Import: files}, nodeEffects{isServing: true, sharesNotFound: true, makesPermanent: true, storesPublicFile: true}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if got := observeNode(t, test.req); got != test.want {
					t.Errorf("got %+v, want %+v", got, test.want)
				}
			})
		})
	}
}

// observeNode sends requests like the template to a new node.
func observeNode(t *testing.T, template cacheapi.Request) (e nodeEffects) {
	t.Helper()
	const public, private, late = "example.com/m/@v/v1.0.0.mod", "corp.example/m/@v/v1.0.0.mod", "example.com/late/@v/v1.0.0.mod"
	s := newScripted(map[string]string{
		public: "module example.com/m\n", private: "module corp.example/m\n", "corp.example/m/@v/v1.0.0.info": info,
	})
	n, mem := newNode(t, node.Config{Source: s, Readahead: true, Private: "corp.example", Requested: func(string) { e.isDownload = true }})
	for _, name := range []string{public, private, late, "example.com/other/@v/v1.0.0.zip"} {
		req := template
		req.Target = target.MustParse(name)
		_, _, _ = read(t.Context(), n, req) // some are meant to fail
		e.isServing = e.isServing || n.Serving()
	}
	s.set(func() { s.bodies[late] = []byte("module example.com/late\n") })
	_, _, err := read(t.Context(), n, cacheapi.Request{Target: target.MustParse(late)})
	e.sharesNotFound = cacheapi.ReasonOf(err) == cacheapi.NotFound
	stopNode(n)
	e.makesPermanent, e.storesPublicFile = isStored(t, mem, private), isStored(t, mem, public)
	return e
}
