package bundle

import (
	"context"
	"slices"
	"sync"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// addRetractions adds the .info and .mod of each module's latest version if that go.mod retracts
// versions, or if the module is a program ("go install" reads its deprecation notice).
func addRetractions(ctx context.Context, nodes objectGetter, todo *modlist.List, parallel int) {
	var paths []string
	for _, m := range todo.Modules() {
		if m.Path != modlist.ToolchainPath {
			paths = append(paths, m.Path)
		}
	}
	var mu sync.Mutex // guards the variables todo and unknown
	var unknown []string
	work.Each(ctx, parallel, slices.Compact(paths), func(path string) {
		latest, goMod, err := latestGoMod(ctx, nodes, path)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err == nil && (todo.IsProgram(path) || resolve.Retracts(goMod)):
			todo.WantOptional(latest, resolve.Info|resolve.Mod)
		case err != nil && !cacheapi.ReasonOf(err).Missing():
			unknown = append(unknown, path)
		}
	})
	if len(unknown) > 0 && ctx.Err() == nil {
		slices.Sort(unknown)
		todo.Notef("retractions are not included for modules whose latest version could not be read: %s", admincmd.JoinSanitized(unknown))
	}
}

// listedVersions reads a module's version list.
func listedVersions(ctx context.Context, nodes objectGetter, path string) (*resolve.Module, error) {
	t, err := target.ForModule(path, target.List)
	if err != nil {
		return nil, err
	}
	list, err := readSmall(ctx, nodes, t)
	return resolve.FromList(path, list, func(version string, _ resolve.Files) []byte {
		data, _ := readVersion(ctx, nodes, module.Version{Path: path, Version: version}, target.Mod)
		return data
	}), err
}

// latestListed returns the latest listed version that is not retracted, or "" if the module has no tags.
func latestListed(ctx context.Context, nodes objectGetter, path string) (string, error) {
	versions, err := listedVersions(ctx, nodes, path)
	switch {
	case cacheapi.ReasonOf(err).Absent():
		return "", nil
	case err != nil:
		return "", err
	case versions.Latest() == "" && versions.Authority() != "":
		return "", &cacheapi.Error{Reason: cacheapi.NotFound, Text: "all listed versions of " + path + " are retracted: specify a version"}
	}
	return versions.Latest(), nil
}

// latestGoMod returns a module's latest version and its go.mod, which declares the retractions.
func latestGoMod(ctx context.Context, nodes objectGetter, path string) (module.Version, []byte, error) {
	versions, err := listedVersions(ctx, nodes, path)
	if err != nil {
		return module.Version{}, nil, err
	}
	latest := module.Version{Path: path, Version: versions.Authority()}
	if latest.Version == "" { // no tagged version is listed
		if latest, err = query(ctx, nodes, modname.Name{Path: path, Version: "latest"}); err != nil {
			return latest, nil, err
		}
	}
	goMod, err := readVersion(ctx, nodes, latest, target.Mod)
	return latest, goMod, err
}
