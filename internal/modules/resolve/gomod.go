package resolve

import (
	"slices"
	"sync"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/modules/gomod"
)

// Retracts reports whether a go.mod retracts any version.
func Retracts(goMod []byte) bool { return len(retractions(goMod)) > 0 }

// Covers reports whether a retraction includes a version.
func Covers(r modfile.VersionInterval, version string) bool {
	return semver.Compare(r.Low, version) <= 0 && semver.Compare(version, r.High) <= 0
}

// retractions returns none for an invalid go.mod, which is how the go command treats it when selecting versions.
func retractions(goMod []byte) (all []modfile.VersionInterval) {
	err := gomod.Scan(goMod, func(f *modfile.File) {
		for _, r := range f.Retract {
			all = append(all, r.VersionInterval)
		}
	})
	if err != nil {
		return nil
	}
	return all
}

// LacksRetractions reports whether the go.mod that declares an offline module's retractions is unreachable.
// It is false if that version is listed, because the go command then requests the file itself.
func (m *Module) LacksRetractions() bool {
	known := slices.Concat(m.Available.With(Mod), m.Available.With(UnreachableMod))
	authority := m.authorityOf(m.tagged(known), m.pseudo(known))
	return authority != "" && !m.Available.Has(authority, Complete) && m.goMod(authority) == nil
}

// retracted returns a function that reports whether a version is known to be retracted.
func (m *Module) retracted() func(version string) bool { return m.retractedBy(m.Authority()) }

// retractedBy returns a function that reports whether the go.mod of declarer retracts a version.
// It reads the file on first use.
func (m *Module) retractedBy(declarer string) func(version string) bool {
	all := sync.OnceValue(func() []modfile.VersionInterval { return retractions(m.goMod(declarer)) })
	return func(version string) bool {
		return slices.ContainsFunc(all(), func(r modfile.VersionInterval) bool { return Covers(r, version) })
	}
}

// hasGoMod reports whether the author of a version wrote a go.mod, assuming so if it cannot be read.
func (m *Module) hasGoMod(version string) bool {
	return string(m.goMod(version)) != "module "+modfile.AutoQuote(m.Path)+"\n"
}

func (m *Module) goMod(version string) []byte {
	data, ok := m.goMods[version]
	if !ok && version != "" {
		if m.goMods == nil {
			m.goMods = map[string][]byte{}
		}
		data = m.Read(version, Mod)
		m.goMods[version] = data
	}
	return data
}
