package document

import (
	"cmp"
	"context"
	"path"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/archivefile"
)

const packageDelay = 2 * time.Second // how long to wait for upstream before checking whether a path is a package

// publishedVersion returns the latest archived version if 'ringmod publish' added it, or else "".
func (d *Documents) publishedVersion(ctx context.Context, modulePath string) string {
	latest, err := target.ForModule(modulePath, target.Latest)
	if err != nil || d.Routes.Archive == nil {
		return ""
	}
	if info := d.Routes.Archive.Text(ctx, latest, d.Jobs.Orders.Latest(modulePath).Given); archivefile.IsPublished(info) {
		return target.VersionOf(info)
	}
	return ""
}

// isPublished reports whether t is the list or @latest of a module added by 'ringmod publish'.
func (d *Documents) isPublished(ctx context.Context, t target.Target) bool {
	return t.Kind != target.Query && d.publishedVersion(ctx, t.Path) != ""
}

// UnlessPackage serves req by calling get. For a package path in a module added by 'ringmod
// publish', a slow or failing upstream yields NotFound, because such a module may have no working
// code host. The go command requests every prefix of an import path, and gives up if a prefix
// longer than the module path fails with an error other than NotFound.
func (d *Documents) UnlessPackage(ctx context.Context, req cache.Request, get getter) (*cache.Object, error) {
	t := req.Target
	if d.Routes.Archive == nil || req.Mode != cache.AllowFill || req.Hops > 0 || req.Ahead || t.Kind == target.Mod || t.Kind == target.Zip {
		return get(ctx, req)
	}
	getting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil) // safe, because the body of a document or .info stays readable after cancellation
	checkParent := func() {
		if parent := d.publishedParent(getting, t); parent != "" {
			cancel(&cache.Error{Reason: cache.NotFound, Text: t.Path + " is not a module, but a directory of the published module " + parent})
		}
	}
	slow := time.AfterFunc(packageDelay, func() {
		defer work.Recover(ctx, d.Log, "looking for a published parent module", nil, "module", t.Path)
		checkParent()
	})
	obj, err := get(getting, req)
	slow.Stop()
	if err == nil || cache.ReasonOf(err).Absent() || ctx.Err() != nil {
		return obj, err
	}
	if getting.Err() == nil {
		checkParent()
	}
	return nil, cmp.Or(context.Cause(getting), err)
}

// publishedParent returns the published module whose zip contains t's path as a directory, or "".
func (d *Documents) publishedParent(ctx context.Context, t target.Target) string {
	parent := t.Path
	for range cache.MaxParents {
		if parent = path.Dir(parent); parent == "." {
			break
		}
		latest := d.publishedVersion(ctx, parent)
		if latest == "" {
			continue
		}
		own, versions := d.Routes.ReadArchiveVersions(ctx, t, false, resolve.Inventory{}), resolve.Inventory{}
		if !own.Absent(ctx, true) || d.isUsable(d.storedList(ctx, t.Path)) {
			break // the path is, or may be, a module itself
		}
		if list, err := target.ForModule(parent, target.List); err == nil {
			d.Routes.ReadArchiveVersions(ctx, list, false, versions)
		}
		hasPackage := func(version string) bool {
			m := module.Version{Path: parent, Version: version}
			return d.Purges.CheckVersion(m) == nil && cache.HasPackage(ctx, d.Object, cache.AllowFill, m, t.Path)
		}
		if versions.Has(t.Version, resolve.Zip) && hasPackage(t.Version) || hasPackage(latest) {
			return parent
		}
	}
	return ""
}
