package source

import (
	"context"
	"slices"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/egress"
	"github.com/ringmod/ringmod/internal/cluster/outcomes"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/target"
)

// Missing examines the "not found" responses of proxies, to notice one that has lost all of its modules.
type Missing struct {
	Records *outcomes.Table
	Proxies []string // their hosts
	Paths   func() pkgpath.Paths
	IsEmpty func() bool // reports whether the node stores no file
}

// examine records that t is missing, and returns the error for the caller. A proxy that reports every module as missing
// has failed rather than dropped this one, so that its last list stands and @latest does not go back.
func (m *Missing) examine(ctx context.Context, t target.Target, err error) error {
	proxy := cacheapi.Details(err).Source
	if !slices.Contains(m.Proxies, proxy) || t.Path == egress.PublicProbe {
		return err
	}
	record := m.Records.Of(proxy)
	wasListed := (t.Kind == target.List || t.Kind == target.Latest) && m.Paths().WasListed(ctx, t.Path)
	if wasListed || m.isUnexpected(t, record) {
		record.Note(outcomes.Event{Kind: outcomes.OnlyNotFound, Module: t.Path})
	}
	if problem, _ := record.Problem(outcomes.OnlyNotFound, ""); problem.Certain && wasListed {
		return &cacheapi.Error{Reason: cacheapi.Broken, Source: proxy, Text: "it reports every module as missing"}
	}
	return err
}

// isUnexpected reports whether the absence of t is a sign of outcomes.OnlyNotFound.
func (m *Missing) isUnexpected(t target.Target, proxy *outcomes.Record) bool {
	if !pkgpath.Possible(t) { // a go.mod or go.sum names it
		return true
	}
	paths := m.Paths()
	if paths.IsAboveModule(t) || slices.ContainsFunc(slices.Collect(pkgpath.Parents(t.Path)), paths.IsStored) {
		return false // the go command is looking for a package
	}
	// It may be a typo. After a restart, there is no sample with which the upstream client could disprove the problem.
	return !proxy.Delivered().IsZero() || m.IsEmpty()
}
