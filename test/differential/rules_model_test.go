package differential

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	gomodule "golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
)

// This file generates modules for the rules test and predicts what the go command selects. It must
// not use ringmod's resolver or policy packages.

// logged is when a version entered the checksum database. The minimum age is 7 days.
type logged string

const (
	lastMonth logged = "last month"
	yesterday logged = "yesterday"
	notYet    logged = "not logged"
)

// release is one version of a generated module.
type release struct {
	version  string
	logged   logged
	denied   bool
	commit   time.Time // forged: unrelated to logged
	goMod    bool
	retracts []string
}

func (r release) allowed() bool      { return r.logged == lastMonth && !r.denied }
func (r release) incompatible() bool { return semver.Build(r.version) != "" }
func (r release) stable() bool       { return semver.Prerelease(r.version) == "" }

// history is the module of one seed.
type history struct {
	seed     uint64
	path     string
	releases []release // ascending
}

func generateHistory(seed uint64) *history {
	h := &history{seed: seed, path: fmt.Sprintf("go.example.com/seed%d", seed)}
	random := rand.New(rand.NewPCG(seed, 1))
	count := 2 + random.IntN(6)
	untagged := random.IntN(6) == 0
	adoptsModules := []int{0, 0, 0, random.IntN(count), count}[random.IntN(5)] // first index with a go.mod
	var retracted []string
	minor, patch := 0, 0
	for i := range count {
		r := release{
			goMod:  i >= adoptsModules,
			denied: random.IntN(5) == 0,
			logged: lastMonth,
			commit: time.Date([]int{2001, 2019, 2099}[random.IntN(3)], 1, 1+i, 0, 0, 0, 0, time.UTC),
		}
		if random.IntN(count+1) <= i { // higher versions tend to be younger
			r.logged = []logged{yesterday, notYet}[random.IntN(2)]
		}
		switch kind := random.IntN(8); {
		case untagged:
			r.version = gomodule.PseudoVersion("v0", "", r.commit, fmt.Sprintf("%012x", i+1))
		case kind < 2:
			minor, patch = minor+1, 0
			r.version = fmt.Sprintf("v1.%d.0-rc.1", minor)
		case kind < 5:
			minor, patch = minor+1+8*random.IntN(2), 0 // v1.10.0 sorts before v1.9.0 as text
			r.version = fmt.Sprintf("v1.%d.0", minor)
		default:
			patch++
			r.version = fmt.Sprintf("v1.%d.%d", minor, patch)
		}
		h.releases = append(h.releases, r)
		if r.goMod && r.stable() && random.IntN(3) == 0 {
			// Retract the previous version, a random one, or all, which includes this one.
			from, to := max(i-1, 0), i
			switch random.IntN(4) {
			case 0:
				from = random.IntN(i + 1)
				to = from + 1
			case 1:
				from, to = random.IntN(i+1), i+1
			}
			for _, earlier := range h.releases[from:to] {
				retracted = append(retracted, earlier.version)
			}
		}
		h.releases[i].retracts = slices.Clone(retracted)
	}
	if adoptsModules > 0 && !untagged {
		for i := range random.IntN(3) {
			h.releases = append(h.releases, release{
				version: fmt.Sprintf("v2.%d.0+incompatible", i), denied: random.IntN(5) == 0,
				logged: []logged{lastMonth, lastMonth, notYet}[random.IntN(3)], commit: time.Date(2018, 1, 1, 0, 0, 0, 0, time.UTC),
			})
		}
	}
	slices.SortFunc(h.releases, func(a, b release) int { return semver.Compare(a.version, b.version) })
	return h
}

func (h *history) modules() (all []upstreamtest.Module) {
	for _, r := range h.releases {
		files := map[string]string{"p.go": "package p // " + r.version + "\n"}
		if r.goMod { // otherwise the upstream serves the go.mod that the go command synthesizes
			files["go.mod"] = "module " + h.path + "\n" + goDirective
			for _, v := range r.retracts {
				files["go.mod"] += "retract " + v + "\n"
			}
		}
		all = append(all, upstreamtest.Module{Path: h.path, Version: r.version, Time: r.commit, Files: files})
	}
	return all
}

func filter(all []release, keep func(release) bool) []release {
	return slices.DeleteFunc(slices.Clone(all), func(r release) bool { return !keep(r) })
}

// highest returns the highest stable version, or else the highest version, or else the zero release.
func highest(all []release) release {
	if stable := filter(all, release.stable); len(stable) > 0 {
		all = stable
	}
	if len(all) == 0 {
		return release{}
	}
	return all[len(all)-1]
}

// considered returns the candidates that the go command considers. It ignores +incompatible
// versions if the highest compatible candidate has a go.mod.
func considered(candidates []release) []release {
	compatible := filter(candidates, func(r release) bool { return !r.incompatible() })
	if len(compatible) > 0 && compatible[len(compatible)-1].goMod {
		return compatible
	}
	return candidates
}

// selectable returns the versions that the go command considers without rules and retractions.
func (h *history) selectable() []release { return considered(h.releases) }

func (h *history) unretracted() []release {
	retracted := highest(h.selectable()).retracts
	return considered(filter(h.releases, func(r release) bool { return !slices.Contains(retracted, r.version) }))
}

// latest returns the version that @latest selects without rules, or "".
func (h *history) latest() string { return highest(h.unretracted()).version }

// best returns the version that @latest must select with rules, or "" if none qualifies. A
// prerelease qualifies only if it would without rules.
func (h *history) best() string {
	best := highest(filter(h.unretracted(), release.allowed))
	if !best.stable() && highest(h.unretracted()).stable() {
		return ""
	}
	return best.version
}

// exempt reports whether a documented exemption lets the go command select a version although none
// qualifies: the retractions of a hidden version are ignored if they would leave nothing.
func (h *history) exempt(version string) bool {
	r := h.find(version)
	latest := highest(h.selectable())
	return h.best() == "" && r.allowed() && !latest.allowed() && slices.Contains(latest.retracts, version)
}

func (h *history) find(version string) release {
	return highest(filter(h.releases, func(r release) bool { return r.version == version }))
}

// first returns the lowest selectable version that satisfies keep, or "".
func (h *history) first(keep func(release) bool) string {
	if all := filter(h.selectable(), keep); len(all) > 0 {
		return all[0].version
	}
	return ""
}

// String describes the module, one version per line.
func (h *history) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s (repeat with -first %d -seeds 1)\n", h.path, h.seed)
	for _, r := range h.releases {
		fmt.Fprintf(&b, "  %s: %s, denied=%t, go.mod=%t, commit=%d, retracts %v\n", r.version, r.logged, r.denied, r.goMod, r.commit.Year(), r.retracts)
	}
	return b.String()
}
