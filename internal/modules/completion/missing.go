// Package completion fetches, in the background, the files that go commands will need in an outage.
//
// Each go command requests only what it needs: go mod tidy requests no .info file and no list, but go mod download and
// go install fail without them. [Missing] names those files, a [Queue] on each node, edge and gateway with rules requests
// them, and a [Pacer] on each node limits what that costs a source.
//
// Completion must not change what clients see. A list that it fetches counts as expired from the start, so it cannot
// hide a new tag. Its failures are not cached, and do not affect the cluster's health.
//
// The files of a private module's latest version are kept only as a provisional copy until a client requests them, and that
// copy is not archived. So if all nodes lose their disks while the source is down, go install can fail despite an archive.
package completion

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
)

// Results of [Holdings.Saved].
var (
	ErrNotSaved = errors.New("no response has been saved")
	ErrNoSource = errors.New("the module was imported or published, or its source has dropped it")
)

// Holdings is what a member could serve in an outage.
type Holdings interface {
	// Has reports whether the member has a .info or .mod file, or a provisional copy of it.
	Has(ctx context.Context, t target.Target) bool
	// Saved returns a list or @latest as the member's clients would get it.
	Saved(ctx context.Context, t target.Target) ([]byte, error)
}

// Missing returns the files that h lacks for a subject, the most important first. The result never has a zip.
//
// A zip needs its .info and .mod, and all that its module's list needs. A list needs itself, and the .mod and .info of the versions
// that the go command reads for retractions, even for an exact version. Those are known only once the list is saved.
// Any other subject stands for itself.
func Missing(ctx context.Context, h Holdings, subject target.Target) (missing []target.Target, _ error) {
	if subject.Kind != target.Zip && subject.Kind != target.List {
		return []target.Target{subject}, nil
	}
	if subject.Kind == target.Zip {
		missing = missingFiles(ctx, h, subject.Module())
	}
	var last target.Target
	versions, err := resolve.Consulted(subject.Path, func(t target.Target) ([]byte, error) {
		last = t
		return h.Saved(ctx, t)
	})
	switch {
	case errors.Is(err, ErrNotSaved):
		return append(missing, last), nil
	case errors.Is(err, ErrNoSource):
		return missing, nil
	}
	for _, version := range versions {
		if version != subject.Version {
			missing = append(missing, missingFiles(ctx, h, module.Version{Path: subject.Path, Version: version})...)
		}
	}
	return missing, err
}

func missingFiles(ctx context.Context, h Holdings, m module.Version) []target.Target {
	info, _ := target.ForVersion(m, target.Info) // the version is valid
	mod, _ := target.ForVersion(m, target.Mod)
	return slices.DeleteFunc([]target.Target{info, mod}, func(t target.Target) bool { return h.Has(ctx, t) })
}
