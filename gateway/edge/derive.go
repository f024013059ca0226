package edge

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"math"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/source/hang"
	"github.com/ringmod/ringmod/internal/target"
)

// fetchOrDerive is like fetchSmall. If neither a node nor a saved response helps, it derives one from the
// stored files, which another go command may have fetched. It never derives a list, which could lack the latest version.
func (c *Cache) fetchOrDerive(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	t := req.Target
	if !c.cfg.Connected() { // do not wait for the nodes
		if e := c.evidence(ctx, t, errDisconnected); absence.Decide(e) == absence.Assumed {
			return nil, e.Err()
		}
	}
	obj, err := c.fetchSmall(ctx, req)
	if !cacheapi.IsOutage(err) || ctx.Err() != nil {
		return obj, err
	}
	if body, ok := c.resolve(ctx, t); ok && !c.cfg.Connected() {
		obj = inMemory(body)
		obj.Stale = true
		return obj, nil
	}
	failure := c.evidence(ctx, t, err).Err()
	if !t.Kind.Immutable() && !c.cfg.Connected() && len(c.inventory(ctx, t.Path)) > 0 {
		failure.Text += "; this gateway has no earlier response, so request an exact version"
	}
	return nil, failure
}

// getUnlessIsolated is like getBuffered. But if neither a node nor upstream responds, it does not wait
// for them while the go command can go on with the stored files.
func (c *Cache) getUnlessIsolated(ctx context.Context, req cacheapi.Request) (buffered, error) {
	t := req.Target
	isPointless := func(ctx context.Context) bool {
		return !c.cfg.Connected() && pkgpath.Possible(t) && c.canDoWithout(ctx, t) && !c.cfg.CanFetch(t.Path)
	}
	if isPointless(ctx) {
		return buffered{}, errDisconnected
	}
	b, err := hang.Call(ctx, c.cfg.Logger, isPointless, func(ctx context.Context) (buffered, error) { return c.getBuffered(ctx, req) })
	if errors.Is(err, hang.ErrHangs) {
		err = errDisconnected
	}
	return b, err
}

// canDoWithout reports whether the go command can go on without a response to t from a node or upstream.
func (c *Cache) canDoWithout(ctx context.Context, t target.Target) bool {
	if c.isModule(ctx, t.Path) {
		_, ok := c.resolve(ctx, t)
		return ok || t.Kind == target.List || t.Kind == target.Latest // with an exact version, go get ignores the error
	}
	return c.evidence(ctx, t, errDisconnected).Path.IsPackage() || len(c.versionsBelow(ctx, t.Path, "/", 1)) > 0
}

// savedList returns the last version list that a node has sent for a module, if any.
func (c *Cache) savedList(ctx context.Context, path string) []byte {
	list, _ := target.ForModule(path, target.List)
	return bytes.TrimPrefix(c.read(ctx, list.String()+savedSuffix).data, []byte(absentMark))
}

func (c *Cache) isModule(ctx context.Context, path string) bool {
	list := c.savedList(ctx, path)
	return len(list) > 0 || len(c.inventory(ctx, path)) > 0
}

func (c *Cache) evidence(ctx context.Context, t target.Target, failure error) absence.Evidence {
	stored := func(parent string) []string { return pkgpath.Candidates(t, c.inventory(ctx, parent).With(resolve.Zip)) }
	open := func(ctx context.Context, zip target.Target) (*cacheapi.Object, error) {
		if obj := c.peek(ctx, zip.String()); obj != nil {
			return obj, nil
		}
		return nil, fs.ErrNotExist
	}
	return absence.Evidence{Results: []error{failure}, Path: absence.Gather(
		func() bool { return c.zips.HaveDirectory(ctx, t.Path, stored, open) },
		func() absence.Answer { return absence.AnswerOf(c.isModule(ctx, t.Path), ctx.Err() == nil) },
	)}
}

// resolve returns the latest version of the saved list, or the stored version of a commit.
func (c *Cache) resolve(ctx context.Context, t target.Target) (body []byte, ok bool) {
	m := resolve.Module{
		Path: t.Path, Available: c.inventory(ctx, t.Path), Offline: true,
		Excluded: func(v string) bool { return c.cfg.Purges.CheckVersion(module.Version{Path: t.Path, Version: v}) != nil },
		Read: func(version string, file resolve.Files) []byte {
			name, err := file.Target(t.Path, version)
			if err != nil {
				return nil
			}
			return c.read(ctx, name.String()).data
		},
	}
	switch {
	case t.Kind == target.Latest:
		if list := c.savedList(ctx, t.Path); len(list) > 0 {
			m.Listed, m.Offline = slices.Collect(target.Versions(list)), false
			body = m.Read(m.Latest(), resolve.Info)
		}
	case t.Kind == target.Query && resolve.IsPin(t.Version):
		body = m.Read(m.Query(t.Version), resolve.Info)
	}
	return body, body != nil
}

// inventory returns the stored files of a module.
func (c *Cache) inventory(ctx context.Context, path string) resolve.Inventory {
	files := resolve.Inventory{}
	for _, t := range c.filesBelow(ctx, path, "/@v/", math.MaxInt, target.Kind.Immutable) {
		files.Add(t.String())
	}
	return files
}
