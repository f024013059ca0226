package completion

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/store"
)

// moduleTimeout keeps a source that hangs from occupying a worker.
const moduleTimeout = 2 * time.Minute

// Modules is a node's access to the lists of modules, and to the other nodes.
type Modules interface {
	// Keep stores t, the list or @latest of the module of zip, unless the cluster has it. isNew reports that it had not.
	// A module without a source gets ErrNoSource.
	Keep(ctx context.Context, t, zip target.Target) (doc store.Document, isNew bool, err error)
	// Kept returns the body of t if this node's disk shows that Keep has nothing to do.
	Kept(t target.Target) ([]byte, error)
	// Coordinates reports whether this node is the first in its region for a zip. The other replicas leave its module to it.
	Coordinates(zip target.Target) bool
	// IsInRegion reports whether another node of this region has a file.
	IsInRegion(ctx context.Context, t target.Target) bool
	// IsIndexed reports whether any node has stored the zip of a version, which fixes its content.
	IsIndexed(ctx context.Context, m module.Version) bool
	// MayHaveNewTag reports whether the module of zip is private and was stored before zip.
	MayHaveNewTag(ctx context.Context, zip target.Target) bool
	// HasMovableTags reports whether the module of t is private and comes from its repository.
	HasMovableTags(t target.Target) bool
	// KeepProvisional makes sure that this node has a copy of a version's .mod and .info, for use only if the source fails.
	// The copy is not older than since. Unless mayFetch is set, it must come from another node.
	KeepProvisional(ctx context.Context, m module.Version, since time.Time, mayFetch bool) error
	// Fetches reports whether this node is the first in the cluster to request a zip from its source.
	Fetches(zip target.Target) bool
	// HasOlderNode reports whether a running node neither completes modules nor uses provisional copies.
	HasOlderNode() bool
}

// ErrNoSource means that a module was imported or published, or that its source has dropped it.
var ErrNoSource = errors.New("the module has no source")

// isModuleComplete reports whether this node has all that completeModule would store.
func (c *Completer) isModuleComplete(path string) bool {
	latest, err := resolve.Consulted(path, c.cfg.Modules.Kept)
	return err == nil && !slices.ContainsFunc(latest, func(version string) bool {
		zip, _ := resolve.Zip.Target(path, version)
		return len(c.missingSiblings(zip)) > 0
	})
}

func (c *Completer) missingInRegion(ctx context.Context, zip target.Target) []target.Target {
	return slices.DeleteFunc(c.missingSiblings(zip), func(t target.Target) bool { return c.cfg.Modules.IsInRegion(ctx, t) })
}

// completeModule stores the list of a zip's module, and the files of its latest version. A build requests neither,
// but go install needs both, and a list cannot be made up while the source fails.
func (c *Completer) completeModule(ctx context.Context, zip target.Target) (fetched, final bool) {
	modules := c.cfg.Modules
	if modules == nil {
		return false, true
	}
	ctx, cancel := context.WithTimeout(ctx, moduleTimeout)
	defer cancel()
	release, err := c.moduleLock.Lock(ctx, zip.Path)
	if err != nil {
		return false, false
	}
	defer release()
	var listed time.Time
	latest, err := resolve.Consulted(zip.Path, func(t target.Target) ([]byte, error) {
		doc, isNew, err := modules.Keep(ctx, t, zip)
		listed, fetched = doc.Fetched, fetched || isNew
		return doc.Body, err
	})
	if err != nil {
		c.cfg.Log.DebugContext(ctx, "cannot store the list of a stored module", "module", zip.Path, "err", err)
		return true, isFinal(err) || errors.Is(err, ErrNoSource)
	}
	mayMove := !fetched && time.Since(listed) < privateTagDelay && modules.MayHaveNewTag(ctx, zip)
	// In an outage, an older node would serve the list but not the provisional copy.
	useProvisional := modules.HasMovableTags(zip) && !modules.HasOlderNode()
	for _, version := range latest {
		if version == zip.Version { // it has been completed, although the writes may still be queued
			continue
		}
		other, _ := resolve.Zip.Target(zip.Path, version) // Consulted returns valid versions
		files := c.missingInRegion(ctx, other)
		switch {
		case len(files) == 0:
		case mayMove, useProvisional:
			c.completeLatest(ctx, other, pending{storeAt: time.Now().Add(privateTagDelay), leads: modules.Fetches(zip)}, false)
			fetched = fetched || useProvisional
		case !c.fetch(ctx, files):
			return true, false
		default:
			fetched = true
		}
	}
	return fetched, true
}
