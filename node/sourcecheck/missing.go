package sourcecheck

import (
	"context"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/target"
)

// Missing examines the "not found" responses of proxies.
type Missing struct {
	// SeemsEmpty reports whether a proxy has been lacking every module.
	SeemsEmpty func(host string) bool
	Paths      func() pkgpath.Paths
}

// examine returns the error for a caller whose file t is missing. A proxy that reports every module as missing
// has failed rather than dropped this one, so that its last list stands and @latest does not go back.
func (m *Missing) examine(ctx context.Context, t target.Target, err error) error {
	proxy := cacheapi.Details(err).Source
	selectsVersion := t.Kind == target.List || t.Kind == target.Latest
	if selectsVersion && m.SeemsEmpty(proxy) && m.Paths().WasListed(ctx, t.Path) {
		return &cacheapi.Error{Reason: cacheapi.Broken, Source: proxy, Text: "it reports every module as missing"}
	}
	return err
}

// IsPathLookup reports whether t is probably a request with which the go command looks for the module of a package.
func IsPathLookup(paths pkgpath.Paths, t target.Target) bool {
	if !pkgpath.Possible(t) || paths.IsStored(t.Path) {
		return false
	}
	isHostOnly := !strings.Contains(t.Path, "/")
	return isHostOnly || paths.IsAboveModule(t) || slices.ContainsFunc(slices.Collect(pkgpath.Parents(t.Path)), paths.IsStored)
}
