package main

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"testing"

	"golang.org/x/mod/module"
)

func TestGeneratedVersionsAreValidDistinctAndServed(t *testing.T) {
	t.Parallel()
	seen := map[module.Version]bool{}
	for n := blockVersions / 2; n < blockVersions*3/2; n++ {
		v := nthVersion(n)
		m := v.module()
		if err := module.Check(m.Path, m.Version); err != nil || seen[m] {
			t.Fatalf("version %d, %s: %v; seen before: %v", n, m, err, seen[m])
		}
		seen[m] = true
		w := httptest.NewRecorder()
		serveGenerated(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/"+v.name(".info"), nil))
		if !bytes.Equal(w.Body.Bytes(), v.file(".info")) {
			t.Fatalf("%s: status %d, body %q", m, w.Code, w.Body)
		}
	}
}
