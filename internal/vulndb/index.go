package vulndb

import (
	"maps"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/config/patterns"
)

// matcher holds what a snapshot derives from its records to match them.
type matcher struct {
	byModule map[string][]link
	// byAlias has the links of malware records by patterns.Alias. Code hosts serve a repository under
	// several spellings, and malware must not pass under any of them.
	byAlias map[string][]link
	modules []string // the sorted keys of byModule, without goModules
	// groups maps each upper-case ID and alias to its vulnerability.
	groups map[string]*group
}

// link connects a record to a module that it may affect.
type link struct {
	*entry
	group  *group
	module string
	// names are the record's names for the module or its packages.
	names []string
	// guessed means that names may belong to a nested module instead.
	guessed bool
}

// group is the records about one vulnerability: aliases are symmetric and transitive.
type group struct {
	entries     []*entry // sorted by ID
	identifiers []string // in upper case
}

// newMatcher indexes entries, which must be sorted by ID.
func newMatcher(entries []*entry) matcher {
	m := matcher{byModule: map[string][]link{}, byAlias: map[string][]link{}, groups: groupsOf(entries)}
	known := layoutOf(entries)
	for _, e := range entries {
		for _, l := range known.links(e) {
			l.group = m.groups[strings.ToUpper(e.ID)]
			m.byModule[l.module] = append(m.byModule[l.module], l)
			if e.Malware {
				alias := patterns.Alias(l.module)
				m.byAlias[alias] = append(m.byAlias[alias], l)
			}
		}
	}
	m.modules = slices.DeleteFunc(slices.Sorted(maps.Keys(m.byModule)), isGoModule)
	return m
}

func groupsOf(entries []*entry) map[string]*group {
	byID := map[string][]*entry{}
	for _, e := range entries {
		for _, id := range e.ownIdentifiers() {
			byID[id] = append(byID[id], e)
		}
	}
	groups, seen := make(map[string]*group, len(byID)), make(map[*entry]bool, len(entries))
	for _, first := range entries {
		if seen[first] {
			continue
		}
		seen[first] = true
		g := &group{entries: []*entry{first}}
		for i := 0; i < len(g.entries); i++ {
			for _, id := range g.entries[i].ownIdentifiers() {
				if groups[id] != nil {
					continue
				}
				groups[id], g.identifiers = g, append(g.identifiers, id)
				for _, e := range byID[id] {
					if !seen[e] {
						seen[e], g.entries = true, append(g.entries, e)
					}
				}
			}
		}
		slices.SortFunc(g.entries, compareIDs)
	}
	return groups
}

// ownIdentifiers returns the record's ID and aliases in upper case.
func (e *entry) ownIdentifiers() []string {
	ids := []string{strings.ToUpper(e.ID)}
	for _, alias := range e.Aliases {
		if alias != "" {
			ids = append(ids, strings.ToUpper(alias))
		}
	}
	return ids
}

// layout is what the records of the Go database say about modules and their packages. Other
// databases may have the path of a package where the schema asks for that of a module.
type layout struct {
	modules  map[string]bool
	packages map[[2]string]bool // by module and package
}

func layoutOf(entries []*entry) layout {
	known := layout{modules: map[string]bool{}, packages: map[[2]string]bool{}}
	for _, e := range entries {
		for _, a := range e.affected {
			if e.fromGoDatabase || len(a.packages) > 0 {
				known.modules[a.path] = true
			}
			for _, name := range a.packages {
				known.packages[[2]string{a.path, name}] = true
			}
		}
	}
	return known
}

func (l layout) isModule(name string) bool {
	_, major, _ := module.SplitPathVersion(name)
	return major != "" || l.modules[name]
}

// links returns a link for each name in a record, and for each module that could contain a package
// of that name. A record that names a module is not applied to it through its packages as well.
func (l layout) links(e *entry) []link {
	const maxDepth = 20 // of a package path; bounds the work for a hostile name
	var links []link
	if slices.ContainsFunc(e.Modules, isGoModule) {
		links = append(links, link{entry: e, module: toolchainModule, names: goModules})
	}
	for i, name := range e.Modules {
		links = append(links, link{entry: e, module: name, names: e.Modules[i : i+1]})
		if strings.Count(name, "/") > maxDepth {
			continue
		}
		for dir := name; strings.Contains(dir, "/") && !l.isModule(dir); {
			if dir = path.Dir(dir); slices.Contains(e.Modules, dir) {
				break
			}
			links = append(links, link{entry: e, module: dir, names: e.Modules[i : i+1], guessed: !l.packages[[2]string{dir, name}]})
		}
	}
	return links
}

func isGoModule(name string) bool { return slices.Contains(goModules, name) }
