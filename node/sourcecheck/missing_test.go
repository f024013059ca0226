package sourcecheck

import (
	"context"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/target"
)

// storedModule is a node that has listed and stored only example.com/org/m.
type storedModule struct{ pkgpath.Paths }

func (storedModule) IsStored(path string) bool                       { return path == "example.com/org/m" }
func (s storedModule) WasListed(_ context.Context, path string) bool { return s.IsStored(path) }
func (storedModule) IsAboveModule(t target.Target) bool              { return t.Path == "example.com/org" }

func TestEmptyProxyHasFailedRatherThanDroppedAListedModule(t *testing.T) {
	t.Parallel()
	m := Missing{SeemsEmpty: func(host string) bool { return host == "empty" }, Paths: func() pkgpath.Paths { return storedModule{} }}
	for _, tt := range []struct {
		source, file string
		want         cacheapi.Reason
	}{
		{"empty", "example.com/org/m/@v/list", cacheapi.Broken},
		{"empty", "example.com/org/m/@latest", cacheapi.Broken},
		{"empty", "example.com/org/m/@v/v1.9.0.mod", cacheapi.NotFound},
		{"empty", "example.com/unlisted/@v/list", cacheapi.NotFound},
		{"healthy", "example.com/org/m/@v/list", cacheapi.NotFound},
	} {
		err := m.examine(t.Context(), target.MustParse(tt.file), &cacheapi.Error{Reason: cacheapi.NotFound, Source: tt.source})
		if cacheapi.ReasonOf(err) != tt.want {
			t.Errorf("%s at %s: got %v, want %v", tt.file, tt.source, err, tt.want)
		}
	}
}

func TestPathLookupsAreTheQueriesAroundAStoredModule(t *testing.T) {
	t.Parallel()
	for file, want := range map[string]bool{
		"example.com/org/m/dir/@v/list": true, "example.com/org/@latest": true, "other.test/@v/list": true,
		"example.com/org/m/@v/list": false, "example.com/org/m/dir/@v/v1.0.0.mod": false, "example.com/typo/@v/list": false,
	} {
		if got := IsPathLookup(storedModule{}, target.MustParse(file)); got != want {
			t.Errorf("%s: got %t, want %t", file, got, want)
		}
	}
}
