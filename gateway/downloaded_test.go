package gateway_test

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

func TestOnlySuccessfulZipGETRequestsCountAsDownloads(t *testing.T) {
	t.Parallel()
	const missing = "golang.org/x/mod/@v/v0.99.0.zip"
	objects := newFakeCache(t)
	objects.serve(zipName, []byte("zip content"), cacheapi.Object{ModTime: modTime})
	objects.serve(modName, []byte("module m"), cacheapi.Object{ModTime: modTime})
	objects.fail(missing, &cacheapi.Error{Reason: cacheapi.NotFound})
	var got []module.Version
	g := newGateway(t, gateway.Config{Cache: objects, Downloaded: func(m module.Version, _ string, _ time.Time) { got = append(got, m) }})
	once := []module.Version{{Path: "golang.org/x/mod", Version: "v0.20.0"}}
	for _, c := range []struct {
		method, name string
		header       []string
		status       int
		want         []module.Version
	}{
		{http.MethodGet, zipName, nil, http.StatusOK, once},
		{http.MethodGet, zipName, nil, http.StatusOK, once}, // from memory
		{http.MethodGet, zipName, []string{"Range", "bytes=1-2"}, http.StatusPartialContent, once},
		{http.MethodGet, zipName, []string{"If-None-Match", "*"}, http.StatusNotModified, once},
		{http.MethodGet, zipName, []string{"Range", "bytes=100-"}, http.StatusRequestedRangeNotSatisfiable, nil},
		{http.MethodHead, zipName, nil, http.StatusOK, nil},
		{http.MethodGet, modName, nil, http.StatusOK, nil},
		{http.MethodGet, missing, nil, http.StatusNotFound, nil},
	} {
		got = nil
		if r := do(g, c.method, "/"+c.name, c.header...); r.StatusCode != c.status || !slices.Equal(got, c.want) {
			t.Errorf("%s %s %v: got status %d and %v, want %d and %v", c.method, c.name, c.header, r.StatusCode, got, c.status, c.want)
		}
	}
}
