package document

import (
	"context"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/route"
)

// readTimeout limits all reads of go.mod and .info files for one response.
const readTimeout = 10 * time.Second

// Inventories is a function that lists a module's files on the other nodes of this region, or of
// all regions, and reports whether every node that is up responded.
type Inventories func(ctx context.Context, path string, allRegions bool) (_ resolve.Inventory, complete bool)

// facts holds one module's listed, cached and archived versions, as input for the resolver.
type facts struct {
	*Documents

	path             string
	listed           []string
	cached, archived resolve.Inventory
}

// factsOf returns a module's facts: the versions in the given list, and the files cached locally.
func (d *Documents) factsOf(ctx context.Context, path string, list []byte) *facts {
	f := &facts{Documents: d, path: path, listed: versionsOf(list), cached: resolve.Inventory{}, archived: resolve.Inventory{}}
	escaped, err := module.EscapePath(path)
	if err != nil {
		return f
	}
	for _, name := range d.Files.Writes.Names(escaped + "/@v/") { // read pending writes before the store, so that a concurrent commit is not missed
		f.cached.Add(name)
	}
	err = store.WalkAll(ctx, d.Files.Store, escaped+"/@v/", func(e store.Entry) bool {
		f.cached.Add(e.Name)
		return true
	})
	if err != nil {
		d.Log.WarnContext(ctx, "cannot list cached versions", "module", path, "err", err)
	}
	return f
}

// addPeerFiles adds other nodes' files to f.cached and reports whether every node responded.
func (f *facts) addPeerFiles(ctx context.Context, allRegions bool) bool {
	if f.Inventories == nil {
		return true
	}
	theirs, complete := f.Inventories(ctx, f.path, allRegions)
	f.cached.Merge(theirs)
	return complete
}

func (f *facts) available() resolve.Inventory {
	all := resolve.Inventory{}
	all.Merge(f.cached)
	all.Merge(f.archived)
	return all
}

// module converts f to the resolver's input. Its Read function starts a fill only if mode allows
// one, and only for a file that some node has cached, unless fetch is set.
func (f *facts) module(ctx context.Context, mode cacheapi.Mode, fetch bool) *resolve.Module {
	deadline := time.Now().Add(readTimeout)
	return &resolve.Module{
		Path: f.path, Listed: f.listed, Available: f.available(),
		Excluded: func(version string) bool {
			return f.Purges.CheckVersion(module.Version{Path: f.path, Version: version}) != nil
		},
		Read: func(version string, file resolve.Files) []byte {
			ctx, cancel := context.WithDeadline(ctx, deadline)
			defer cancel()
			return f.read(ctx, version, file, mode, fetch)
		},
	}
}

// read returns a .info or .mod from the first source that has it, local disk first, or nil.
func (f *facts) read(ctx context.Context, version string, file resolve.Files, mode cacheapi.Mode, fetch bool) []byte {
	t, err := file.Target(f.path, version)
	cached := f.cached.Has(version, file)
	if err != nil || ctx.Err() != nil {
		return nil
	}
	obj, err := f.Files.Use(ctx, t)
	if err != nil && cached && f.Routes.Peers != nil {
		obj, err = f.Routes.Peers.Peek(ctx, t)
	}
	if err != nil && f.archived.Has(version, file) {
		if data := f.Routes.Archive.Text(ctx, t, time.Now()); data != nil && verify.Form(t, data) == nil {
			return data
		}
	}
	if err != nil && cached && f.Regions != nil {
		if data, _, err := f.Regions.Read(ctx, t); err == nil && verify.Form(t, data) == nil {
			return data
		}
	}
	mayFill := route.MayFill(mode) && (cached || fetch)
	if err != nil && mayFill {
		obj, err = f.Object(ctx, cacheapi.Request{Target: t, Mode: cacheapi.AllowFill, Whole: true})
	}
	if data, err := cacheapi.ReadAtMost(obj, err, upstream.Limit(t.Kind)); err == nil {
		return data
	}
	return nil
}

// infoOf returns the .info file of version if that file is cached or archived, or else nil.
func infoOf(m *resolve.Module, version string) []byte {
	if !m.Available.Has(version, resolve.Info) {
		return nil
	}
	return m.Read(version, resolve.Info)
}

func (d *Documents) storedList(ctx context.Context, path string) document {
	t, err := target.ForModule(path, target.List)
	if err != nil {
		return document{}
	}
	return d.stored(ctx, t)
}
