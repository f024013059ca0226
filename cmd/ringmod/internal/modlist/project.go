package modlist

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"strings"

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
	return &Project{SumFiles: []string{strings.TrimSuffix(file, ".mod") + ".sum"}, build: newBuild().addMain(dir, f)}, nil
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
	w := newWalk(p.build, New(), map[module.Version]modgraph.Mod{})
	w.traverse(ctx, parallel, fetch, func() {})
	if listed || ctx.Err() != nil {
		return
	}
	for _, path := range slices.Sorted(maps.Keys(w.selected)) {
		report(module.Version{Path: path, Version: w.selected[path]})
	}
}
