package modlist

import (
	"context"
	"maps"
	"path/filepath"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/modules/modgraph"
)

// Project is a main module or a workspace, as "go mod download" loads it.
type Project struct {
	// SumFiles names the go.sum files that apply. They need not exist.
	SumFiles []string

	build *build
}

// LoadModule reads the main module in dir. The file argument is its go.mod or the -modfile value.
func LoadModule(dir, file string) (*Project, error) {
	data, err := textfile.List.ReadFile(file)
	if err != nil {
		return nil, err
	}
	f, err := parseGoMod(file, data)
	if err != nil {
		return nil, err
	}
	return &Project{SumFiles: []string{sumFile(file)}, build: newBuild().addMain(dir, f)}, nil
}

// LoadWorkspace reads a go.work file and its modules.
func LoadWorkspace(file string) (*Project, error) {
	data, err := textfile.List.ReadFile(file)
	if err != nil {
		return nil, err
	}
	b, _, members, err := readWorkspace(file, data)
	if err != nil {
		return nil, err
	}
	p := &Project{SumFiles: []string{file + ".sum"}, build: b}
	for _, m := range members {
		p.SumFiles = append(p.SumFiles, filepath.Join(m.dir, "go.sum"))
	}
	return p, nil
}

// Downloads calls download once for each version whose source "go mod download" fetches, after
// applying replacements and exclusions. It reads the module graph by calling fetch, with parallel
// as the concurrency limit, and skips go.mod files that it cannot read.
//
// Outside a workspace, a go.mod for Go 1.17 or later lists these versions itself, so they are
// reported before the graph is read. Otherwise, Downloads reports the build list afterward.
func (p *Project) Downloads(ctx context.Context, parallel int, fetch FetchMod, download func(module.Version)) {
	p.downloads(ctx, parallel, fetch, map[module.Version]modgraph.Mod{}, download)
}

// downloads is like Downloads, but does not fetch the go.mod files in known.
func (p *Project) downloads(ctx context.Context, parallel int, fetch FetchMod, known map[module.Version]modgraph.Mod, download func(module.Version)) {
	reported := map[module.Version]bool{}
	report := func(m module.Version) {
		if actual := p.build.actual(m); actual.Version != "" && !p.build.excluded[m] && !p.build.mains[m.Path] && !reported[actual] {
			reported[actual] = true
			download(actual)
		}
	}
	listed := !p.build.unpruned && !p.build.workspace
	if listed {
		for _, root := range p.build.roots {
			report(root.module)
		}
	}
	w := newWalk(p.build, New(), known)
	for _, root := range w.roots {
		w.enqueue(root)
	}
	read := func() { w.run(ctx, parallel, fetch, func() {}) }
	read()
	if w.workspace {
		w.expandRaised(read)
	}
	if listed || ctx.Err() != nil {
		return
	}
	for _, path := range slices.Sorted(maps.Keys(w.selected)) {
		report(module.Version{Path: path, Version: w.selected[path]})
	}
}

// expandRaised completes the graph of a workspace. If a member's requirement is selected at a higher
// version, the go command treats that version like another member: it reads the go.mod files of its
// requirements, which may have been raised too. Unlike providers, this reads no other files.
func (w *walk) expandRaised(read func()) {
	expanded := map[module.Version]bool{}
	for {
		raised := map[module.Version]bool{}
		check := func(m module.Version) {
			selected := module.Version{Path: m.Path, Version: w.selected[m.Path]}
			if selected != m && !expanded[selected] && !w.excluded[m] && !w.mains[m.Path] {
				raised[selected] = true
			}
		}
		for _, root := range w.roots {
			check(root.module)
		}
		for m := range expanded {
			check(m)
			if m.Version == w.selected[m.Path] {
				for _, r := range w.read[w.actual(m)].Require {
					check(r)
				}
			}
		}
		if len(raised) == 0 {
			return
		}
		for m := range raised {
			expanded[m] = true
			w.enqueue(step{module: m})
		}
		read()
		for m := range raised {
			mod := w.read[w.actual(m)]
			for _, r := range mod.Require {
				w.enqueue(step{r, !mod.Prunes})
			}
		}
		read()
	}
}
