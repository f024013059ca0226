package readahead

import (
	"archive/zip"
	"context"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/imports"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	// maxPrograms limits a run's candidates for the program being installed. There are several, because the
	// go command also reads the go.mod of the latest version, and of modules at other prefixes of the package path.
	maxPrograms = 4
	// minRequired is the program.score at which the client is assumed to be installing that program.
	minRequired    = 3
	maxRequires    = 2048
	maxScans       = 2 // zips that are read concurrently
	maxPathLookups = 32
	maxProgramZip  = 32 << 20 // bytes; the imports of a larger zip are not read
)

// program is a module that "go install PKG@VERSION" may be building. The command resolves the version first, unlike a
// build, and then treats the module's go.mod as that of the main module.
type program struct {
	module    module.Version
	requires  []uint64 // see keyOf
	score     int      // +1 for each requested zip whose exact version it requires, -1 for any other
	predicted bool
}

func keyOf(m module.Version) uint64 { return xxhash.Sum64String(m.String()) }

// observeProgram notes the requirements of m if the client has resolved m before it requested the go.mod.
func (c *run) observeProgram(m module.Version, requires []module.Version) {
	if len(requires) <= maxRequires && c.hasResolved(m) {
		keys := sliceutil.Map(requires, keyOf) // store hashes, because the strings could keep a whole go.mod in memory
		c.programs = append(c.programs, &program{module: m, requires: keys})
		c.programs = slices.Delete(c.programs, 0, max(0, len(c.programs)-maxPrograms))
	}
}

// matchPrograms scores a request for the zip of m against each program whose own zip was requested.
func (c *run) matchPrograms(m module.Version) {
	for _, p := range c.programs {
		switch {
		case p.module == m || !c.requested[nameOf(p.module, target.Zip)]:
		case !slices.Contains(p.requires, keyOf(m)):
			p.score--
		default:
			p.score++
			c.windows[likelyZip].grow() // even if this zip was not prefetched: the client may request them in another order
		}
	}
}

// predictPrograms predicts the files that a program needs, once its score reaches minRequired.
// It reads the program's zip in the background. r.mu must be held.
func (r *Reader) predictPrograms(c *run) {
	for _, p := range c.programs {
		due := p.score >= minRequired && !p.predicted
		canScan := !r.closed && r.cfg.Open != nil && r.scans != maxScans
		if !due || !canScan {
			continue
		}
		p.predicted = true
		r.scans++
		packages := c.requestedPackages(p.module)
		r.fetches.Go(func() {
			needed := r.neededBy(p.module, packages)
			r.mu.Lock()
			defer r.mu.Unlock()
			r.scans--
			for _, m := range needed {
				c.predict(m, target.Zip, likelyZip, 0)
				c.predict(m, target.Mod, likelyFile, 0)
				c.predict(m, target.Info, deferredInfo, 0)
			}
			r.startFetches(c)
		})
	}
}

// observePathLookup records a path that has turned out not to be a module.
func (c *run) observePathLookup(name string) {
	c.pathLookups = append(c.pathLookups[max(0, len(c.pathLookups)-maxPathLookups):], name)
}

// requestedPackages returns the packages of m that the client is installing. The go command sends a path
// lookup for each package and its parents, so the packages are the paths with no lookup below them.
func (c *run) requestedPackages(m module.Version) []string {
	paths := append(sliceutil.Filter(c.pathLookups, func(p string) bool { return strings.HasPrefix(p, m.Path+"/") }), m.Path)
	parents := make(map[string]bool)
	for _, p := range paths {
		parents[path.Dir(p)] = true
	}
	return slices.DeleteFunc(paths, func(p string) bool { return parents[p] })
}

// neededBy returns the requirements that packages of m probably need, or none if its zip cannot be read.
func (r *Reader) neededBy(m module.Version, packages []string) []module.Version {
	ctx, cancel := context.WithTimeout(r.ctx, idleTimeout)
	defer cancel()
	t, _ := target.ForVersion(m, target.Zip) // the client has requested it
	body, err := r.cfg.Open(ctx, t)
	if err != nil {
		return nil
	}
	defer body.Close()
	file, size, err := sysfile.CopyToTemp(io.LimitReader(body, maxProgramZip))
	if err != nil {
		return nil
	}
	defer func() { _ = file.Close() }()
	files, err := zip.NewReader(file, size)
	if err != nil {
		return nil
	}
	return imports.Requirements(files, m, packages)
}

// isInstalling reports whether the versions of the build are known from a program's go.mod.
func (c *run) isInstalling() bool {
	return slices.ContainsFunc(c.programs, func(p *program) bool { return p.predicted })
}
