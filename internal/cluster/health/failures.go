package health

import (
	"cmp"
	"maps"
	"slices"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// failure holds the values of the placeholders {name} and {error}.
type failure struct{ name, text string }

// failures lists the members that have each failure.
type failures map[failure][]string

// add does nothing if text is empty.
func (all failures) add(member, name, text string) {
	if key := (failure{name, text}); text != "" {
		all[key] = append(all[key], member)
	}
}

func (all failures) addList(member string, list []*ringmodv1.LoadFailure) {
	for _, f := range list {
		all.add(member, f.GetName(), f.GetError())
	}
}

func (all failures) findings(who func(ids ...string) group) (found []finding) {
	order := func(a, b failure) int { return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.text, b.text)) }
	for _, f := range slices.SortedFunc(maps.Keys(all), order) {
		found = append(found, finding{who: who(unique(all[f])...), values: placeholders{"name": f.name, "error": f.text}})
	}
	return found
}

func gatewayGroup(ids ...string) group { return group{kind: "gateway", names: ids} }

func reloadFailed(c *cluster) []finding {
	all := failures{}
	for _, m := range c.current {
		all.addList(m.GetMember().GetId(), m.GetReport().GetReloadFailures())
	}
	for _, g := range c.reports {
		all.addList(g.GetId(), g.GetReloadFailures())
	}
	return all.findings(c.group)
}
