package modlist

import (
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/target"
)

// EmptyModHash is the hash of an empty go.mod file. Early Go releases wrote it to go.sum by mistake,
// so the go command ignores it.
var EmptyModHash = modhash.Mod(nil)

// Sum is a hash that a go.sum lists.
type Sum struct {
	Hash, File string
	Line       int
}

// Sums returns the different hashes that the inputs list for a zip or go.mod, each with its first place.
func (l *List) Sums(t target.Target) []Sum {
	switch m := t.Module(); t.Kind {
	case target.Zip:
		return l.sums[m]
	case target.Mod:
		return l.sums[module.Version{Path: m.Path, Version: m.Version + "/go.mod"}]
	default:
		return nil
	}
}

// addSum records a hash. As in go.sum, the version of a go.mod ends in "/go.mod".
func (l *List) addSum(m module.Version, sum Sum) {
	isKnown := slices.ContainsFunc(l.sums[m], func(other Sum) bool { return other.Hash == sum.Hash })
	if strings.HasPrefix(sum.Hash, "h1:") && sum.Hash != EmptyModHash && !isKnown {
		l.sums[m] = append(l.sums[m], sum)
	}
}
