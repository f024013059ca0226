package sim

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"

	"golang.org/x/mod/module"
	modsumdb "golang.org/x/mod/sumdb"
	"golang.org/x/mod/sumdb/note"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

const sumdbName = "sum.sim.test"

// fakeSumdb is the checksum database of the simulated modules. It has the correct hashes, so nodes
// can detect corrupt upstream content.
type fakeSumdb struct {
	key    string // verifier key, in the format of --sumdb
	server http.Handler
}

func newFakeSumdb() (*fakeSumdb, error) {
	signer, verifier, err := note.GenerateKey(rand.NewChaCha8([32]byte{}), sumdbName)
	if err != nil {
		return nil, err
	}
	return &fakeSumdb{key: verifier, server: modsumdb.NewServer(modsumdb.NewTestServer(signer, gosum))}, nil
}

// gosum returns the go.sum lines of a version, even if the version has not been published yet.
func gosum(path, version string) ([]byte, error) {
	if strings.HasPrefix(path, publicHost+"/") && path != probedPath {
		return publicSum(module.Version{Path: path, Version: version})
	}
	mod, number := indexOf(target.MustParse(path + "/@v/" + version + ".zip"))
	if mod < 0 || number < 0 {
		return nil, fs.ErrNotExist
	}
	m := module.Version{Path: path, Version: version}
	zip, err := hashOf(m, mod, ".zip")
	if err != nil {
		return nil, err
	}
	gomod, err := hashOf(m, mod, ".mod")
	return fmt.Appendf(nil, "%[1]s %[2]s %[3]s\n%[1]s %[2]s/go.mod %[4]s\n", path, version, zip, gomod), err
}

// hashes memoizes hashOf.
var hashes sync.Map

// hashOf returns the h1 hash of a .zip or .mod file, or "" for an .info file.
func hashOf(m module.Version, mod int, ext string) (string, error) {
	key := m.String() + ext
	if h1, ok := hashes.Load(key); ok {
		return h1.(string), nil
	}
	var h1 string
	var err error
	switch data := contentOf(m, zipSizes[mod], ext); ext {
	case ".zip":
		h1, err = upstreamtest.HashZip(data)
	case ".mod":
		h1, err = upstreamtest.HashMod(data)
	}
	hashes.Store(key, h1)
	return h1, err
}

// FetchSumdb implements daemon.Upstream. Only lookup requests are added to the fetch history.
func (s *source) FetchSumdb(ctx context.Context, t target.Target, _ *url.URL, o cacheapi.Options) (*upstream.Response, error) {
	f := &fetch{by: s.id, boot: s.boot, region: regionOf(ctx), target: t}
	if t.Kind == target.SumdbLookup {
		s.origin.begin(f)
	}
	data, err := s.querySumdb(ctx, t)
	s.origin.finish(f, err)
	if err != nil {
		return nil, err
	}
	return &upstream.Response{Source: "upstream.test", Size: int64(len(data)), Body: io.NopCloser(bytes.NewReader(data))}, nil
}

// FetchSumdbFrom implements daemon.Upstream.
func (s *source) FetchSumdbFrom(ctx context.Context, t target.Target, at *url.URL, o cacheapi.Options) (*upstream.Response, error) {
	return s.FetchSumdb(ctx, t, at, o)
}

func (s *source) querySumdb(ctx context.Context, t target.Target) ([]byte, error) {
	if err := s.connect(ctx, sumdbHost); err != nil {
		return nil, err
	}
	path := strings.TrimPrefix(t.String(), "sumdb/"+sumdbName)
	rec := httptest.NewRecorder()
	s.sumdb.server.ServeHTTP(rec, httptest.NewRequestWithContext(ctx, http.MethodGet, path, http.NoBody))
	switch rec.Code {
	case http.StatusOK:
		return bytes.Clone(rec.Body.Bytes()), nil
	case http.StatusNotFound:
		return nil, upstreamError(cacheapi.NotFound, "404")
	default:
		return nil, upstreamError(cacheapi.Broken, rec.Result().Status)
	}
}
