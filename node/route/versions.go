package route

import (
	"context"
	"errors"
	"io/fs"
	"slices"

	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/target"
)

// ReadArchiveVersions makes one quick attempt to add the archived versions of t's module to the
// given inventory. The archive's list has only tagged versions. If all is true, the module's files
// may be listed too, to find pseudo-versions and versions that have only a go.mod.
func (r *Routes) ReadArchiveVersions(ctx context.Context, t target.Target, all bool, found resolve.Inventory) *ArchiveRead {
	return r.startRead(ctx, t, func(ctx context.Context, patient bool) (bool, error) {
		list, err := r.archivedText(ctx, t.Path, target.List, patient)
		if err != nil {
			return false, err
		}
		found.Merge(resolve.CompleteInventory(slices.Collect(target.Versions(list))...))
		untagged := list != nil && len(found) == 0
		wantsLatest := all && t.Kind == target.Latest
		if untagged || wantsLatest {
			latest, err := r.archivedText(ctx, t.Path, target.Latest, patient)
			if err != nil {
				return false, err
			}
			found.Merge(resolve.CompleteInventory(target.VersionOf(latest)))
		}
		if all && (list != nil || r.Upstream.Offline()) {
			names, err := r.Archive.Files(ctx, t.Path, r.Jobs.Orders.Latest(t.Path).Given, patient)
			if err != nil && (len(found) == 0 || t.Kind == target.Query) { // the error matters only for a version query or if no version has been found yet
				return false, err
			}
			for _, name := range names {
				found.Add(name)
			}
		}
		return len(found) > 0, nil
	})
}

// archivedText returns a module's archived version list or @latest, or nil if there is none.
func (r *Routes) archivedText(ctx context.Context, path string, kind target.Kind, patient bool) (data []byte, err error) {
	t, err := target.ForModule(path, kind)
	if err != nil {
		return nil, err
	}
	data, err = r.Archive.ReadText(ctx, t, r.Jobs.Orders.Latest(path).Given, patient)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err == nil && data != nil && verify.Form(t, data) != nil:
		return nil, &DamagedError{Target: t}
	}
	return data, err
}
