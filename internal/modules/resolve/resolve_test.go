package resolve_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/modules/resolve"
)

const (
	path   = "example.com/m"
	older  = "v1.0.1-0.20240101000000-aaaaaaaaaaaa"
	newer  = "v0.0.0-20250101000000-aaaaaaabbbbb"
	legacy = "legacy" // in facts.goMods: the version has no go.mod
)

// facts describes a module. Lists of versions are separated by spaces.
type facts struct {
	listed, complete, graphOnly, modOnly, excluded string
	offline                                        bool
	goMods, commits                                map[string]string
}

func (f facts) module() *resolve.Module {
	m := &resolve.Module{Path: path, Listed: strings.Fields(f.listed), Offline: f.offline, Available: resolve.Inventory{}}
	for files, versions := range map[resolve.Files]string{resolve.Complete: f.complete, resolve.Info | resolve.Mod: f.graphOnly, resolve.Mod: f.modOnly} {
		for v := range strings.FieldsSeq(versions) {
			m.Available[v] = files
		}
	}
	m.Excluded = func(v string) bool { return v == f.excluded }
	m.Read = func(v string, file resolve.Files) []byte {
		switch {
		case !m.Available.Has(v, file):
			return nil
		case file == resolve.Info:
			return fmt.Appendf(nil, `{"Version":%q,"Origin":{"Hash":%q}}`, v, f.commits[v])
		case f.goMods[v] == legacy:
			return []byte("module " + path + "\n")
		}
		return []byte("module " + path + "\ngo 1.21\n" + f.goMods[v] + "\n")
	}
	return m
}

func TestListAndLatestFollowTheGoCommand(t *testing.T) {
	t.Parallel()
	retractsBoth := map[string]string{"v1.0.1": "retract [v1.0.0, v1.0.1]"}
	for name, test := range map[string]struct {
		facts

		list, latest string
	}{
		"nothing":                   {},
		"release before prerelease": {facts{listed: "v1.1.0-rc.1 v1.0.0 v0.9.0"}, "v0.9.0 v1.0.0 v1.1.0-rc.1", "v1.0.0"},
		"youngest commit":           {facts{complete: older + " " + newer, offline: true}, "", newer},
		"online adds available":     {facts{listed: "v1.0.0", complete: "v1.1.0 v2.0.0+incompatible", graphOnly: "v1.2.0"}, "v1.0.0 v1.1.0", "v1.1.0"},
		"excluded":                  {facts{listed: "v1.0.0 v1.1.0", complete: "v1.1.0", excluded: "v1.1.0"}, "v1.0.0", "v1.0.0"},
		"offline needs the zip":     {facts{listed: "v1.0.0 v1.1.0 v1.2.0", complete: "v1.0.0", graphOnly: "v1.1.0", offline: true}, "v1.0.0", "v1.0.0"},
		"online retraction":         {facts{listed: "v0.2.0 v1.0.0 v1.0.1", modOnly: "v1.0.1", goMods: retractsBoth}, "v0.2.0 v1.0.0 v1.0.1", "v0.2.0"},
		"self-retracting go.mod is listed": {
			facts{complete: "v0.2.0 v1.0.0", graphOnly: "v1.0.1", goMods: retractsBoth, offline: true}, "v0.2.0 v1.0.0 v1.0.1", "v0.2.0",
		},
		"self-retracting go.mod alone":  {facts{graphOnly: "v1.0.1", goMods: retractsBoth, offline: true}, "", ""},
		"retracting go.mod lacks .info": {facts{complete: "v0.2.0 v1.0.0", modOnly: "v1.0.1", goMods: retractsBoth, offline: true}, "v0.2.0", "v0.2.0"},
		"retracted by an unavailable release": {
			facts{complete: "v0.2.0 v1.0.0", graphOnly: "v1.1.0", goMods: map[string]string{"v1.1.0": "retract v1.0.0"}, offline: true}, "v0.2.0", "v0.2.0",
		},
		"retraction withdrawn":    {facts{complete: "v1.0.0 v1.0.1", graphOnly: "v1.1.0", goMods: retractsBoth, offline: true}, "v1.0.0 v1.0.1", "v1.0.1"},
		"all retracted":           {facts{complete: "v1.0.0 v1.0.1", goMods: retractsBoth, offline: true}, "v1.0.0 v1.0.1", ""},
		"commit after retraction": {facts{complete: "v1.0.0 v1.0.1 " + newer, goMods: retractsBoth, offline: true}, "v1.0.0 v1.0.1", newer},
		"go.mod beats +incompatible": {
			facts{complete: "v1.5.0 v9.0.0+incompatible", offline: true}, "v1.5.0", "v1.5.0",
		},
		"+incompatible that upstream listed": {
			facts{listed: "v9.0.0+incompatible", complete: "v1.5.0 v9.0.0+incompatible", offline: true}, "v1.5.0 v9.0.0+incompatible", "v1.5.0",
		},
		"+incompatible without any go.mod": {
			facts{complete: "v1.5.0 v9.0.0+incompatible", goMods: map[string]string{"v1.5.0": legacy}, offline: true}, "v1.5.0 v9.0.0+incompatible", "v9.0.0+incompatible",
		},
	} {
		m := test.module()
		if list, latest := strings.Join(m.List(), " "), m.Latest(); list != test.list || latest != test.latest {
			t.Errorf("%s: list %q and latest %q, want %q and %q", name, list, latest, test.list, test.latest)
		}
	}
}

func TestUpstreamLatestIsSupersededOnlyWithKnownRetractions(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		facts

		want string
	}{
		"deleted upstream":    {facts{listed: "v0.2.0", complete: "v1.0.0"}, "v1.0.0"},
		"unknown retractions": {facts{listed: "v0.2.0 v1.0.0 v1.0.1", complete: "v1.0.0"}, ""},
		"retracted":           {facts{listed: "v0.2.0 v1.0.1", complete: "v1.0.0", modOnly: "v1.0.1", goMods: map[string]string{"v1.0.1": "retract [v1.0.0, v1.0.1]"}}, ""},
		"prerelease":          {facts{listed: "v0.2.0", complete: "v1.0.0-rc.1"}, ""},
		"+incompatible":       {facts{listed: "v0.2.0", complete: "v2.0.0+incompatible"}, ""},
	} {
		if got := test.module().Supersede("v0.2.0"); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestQueriesSelectAvailableVersions(t *testing.T) {
	t.Parallel()
	f := facts{
		complete: "v1.1.0 v1.1.1 v1.2.0-rc.1 v1.3.0 v3.0.0+incompatible " + older + " " + newer, graphOnly: "v1.1.2",
		goMods:  map[string]string{"v1.3.0": "retract v1.1.1"},
		commits: map[string]string{"v1.1.0": strings.Repeat("c", 40), "v1.1.1": strings.Repeat("d", 40), "v1.3.0": "aaaaaaabbbbb" + strings.Repeat("0", 28)},
	}
	for query, want := range map[string]struct{ offline, outage string }{
		"latest":                {"v1.3.0", ""},
		"v1":                    {"v1.3.0", ""},
		"v1.1":                  {"v1.1.0", ""},
		"v1.2":                  {},
		"v3.0.0":                {"v3.0.0+incompatible", "v3.0.0+incompatible"},
		"ccccccc":               {"v1.1.0", "v1.1.0"},
		"cccccc":                {},
		"ddddddd":               {}, // retracted
		"aaaaaaa":               {}, // ambiguous
		"aaaaaaab":              {"v1.3.0", "v1.3.0"},
		strings.Repeat("a", 40): {older, older},
		"main":                  {},
	} {
		for offline, version := range map[bool]string{true: want.offline, false: want.outage} {
			f.offline = offline
			if got := f.module().Query(query); got != version {
				t.Errorf("Query(%q), offline %t = %q, want %q", query, offline, got, version)
			}
		}
	}
}

func FuzzOfflineResultsAreAvailable(f *testing.F) {
	f.Add("v1.0.0 v2.0.0+incompatible "+newer, "v1.0.1", "retract [v1.0.0, v1.0.1]", "v1")
	f.Fuzz(func(t *testing.T, complete, authority, directives, query string) {
		if v := resolve.FromList(path, []byte(complete), func(string, resolve.Files) []byte { return nil }).Latest(); !strings.Contains(complete, v) {
			t.Errorf("selected %q, which is not in the list", v)
		}
		m := facts{complete: complete, graphOnly: authority, goMods: map[string]string{authority: directives}, offline: true}.module()
		for _, v := range []string{m.Latest(), m.Query(query)} {
			if v != "" && !m.Available.Has(v, resolve.Complete) {
				t.Errorf("selected %q, which cannot be served", v)
			}
		}
	})
}
