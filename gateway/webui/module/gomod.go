package module

import (
	"context"
	"time"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/gomod"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	// maxCommented is the size of the largest go.mod file whose comments are read. That needs a
	// complete syntax tree, which can be hundreds of times larger than the file.
	maxCommented = 64 << 10
	// maxDirectives limits the requirements and the retractions that are kept of one file.
	maxDirectives = 2000
	// maxGoMods is the memory for parsed files, in bytes.
	maxGoMods = 4 << 20
)

// goMod is a parsed go.mod file. Its strings are untrusted.
type goMod struct {
	Go, Deprecated string
	Requires       []requirement
	// Abridged is set if comments or directives were omitted, and Invalid if the file has an error.
	Abridged, Invalid bool

	retractions []retraction
	bytes       int64
}

type requirement struct {
	module.Version

	Indirect bool
}

type retraction struct {
	modfile.VersionInterval

	Reason string
}

func (g *goMod) size() int64 { return g.bytes + 64*int64(len(g.Requires)+len(g.retractions)) }

func (g *goMod) lifetime() time.Duration { return 0 }

// retraction returns the retraction that covers a version, or nil.
func (g *goMod) retraction(version string) *retraction {
	for i, r := range g.retractions {
		if resolve.Covers(r.VersionInterval, version) {
			return &g.retractions[i]
		}
	}
	return nil
}

func parseGoMod(data []byte) *goMod {
	g := &goMod{bytes: int64(len(data)), Abridged: len(data) > maxCommented}
	var err error
	if g.Abridged {
		err = gomod.Scan(data, g.add)
	} else {
		var f *modfile.File
		if f, err = modfile.ParseLax("go.mod", data, nil); err == nil {
			g.add(f)
		}
	}
	if err != nil {
		return &goMod{Invalid: true}
	}
	return g
}

func (g *goMod) add(f *modfile.File) {
	if f.Go != nil {
		g.Go = f.Go.Version
	}
	if f.Module != nil {
		g.Deprecated = f.Module.Deprecated
	}
	for _, r := range f.Require {
		g.Requires = append(g.Requires, requirement{r.Mod, r.Indirect})
	}
	for _, r := range f.Retract {
		g.retractions = append(g.retractions, retraction{r.VersionInterval, r.Rationale})
	}
	if len(g.Requires) > maxDirectives || len(g.retractions) > maxDirectives {
		g.Abridged = true
		g.Requires = g.Requires[:min(len(g.Requires), maxDirectives)]
		g.retractions = g.retractions[:min(len(g.retractions), maxDirectives)]
	}
}

// goMod returns the stored go.mod file of a version.
func (h *Handler) goMod(ctx context.Context, m module.Version) (*goMod, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	t, err := target.ForVersion(m, target.Mod)
	if err != nil {
		return nil, err
	}
	obj, err := h.cfg.Store.Open(ctx, t)
	if err != nil {
		return nil, err
	}
	defer obj.Body.Close()
	return h.goMods.get(ctx, contentKey(t, obj), func() (*goMod, error) {
		data, err := obj.ReadAll(cacheapi.MaxText)
		if err != nil {
			return nil, err
		}
		return parseGoMod(data), nil
	})
}

// contentKey identifies a file by name and content, which can change after a purge is lifted.
func contentKey(t target.Target, obj *cacheapi.Object) string {
	return t.String() + " " + string(obj.SHA256[:])
}

// versions returns the required version of each module. g may be nil.
func (g *goMod) versions() map[string]string {
	if g == nil {
		return nil
	}
	versions := make(map[string]string, len(g.Requires))
	for _, r := range g.Requires {
		versions[r.Path] = r.Version.Version
	}
	return versions
}
