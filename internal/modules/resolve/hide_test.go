package resolve_test

import (
	"slices"
	"strings"
	"testing"
)

func TestHidingSelectsNothingThatTheGoCommandWouldAvoid(t *testing.T) {
	t.Parallel()
	type mods = map[string]string
	for name, test := range map[string]struct {
		listed, hidden string
		goMods         mods
		list, latest   string
	}{
		"nothing hidden":          {"v1.0.0 v1.1.0-rc.1", "", nil, "v1.0.0 v1.1.0-rc.1", "v1.0.0"},
		"newest":                  {"v1.0.0 v1.1.0", "v1.1.0", nil, "v1.0.0", "v1.0.0"},
		"all":                     {"v1.0.0 v1.1.0", "v1.0.0 v1.1.0", nil, "", ""},
		"only release":            {"v1.0.0-rc.1 v1.0.0", "v1.0.0", nil, "", ""},
		"only prereleases":        {"v1.0.0-rc.1 v1.0.0-rc.2", "v1.0.0-rc.2", nil, "v1.0.0-rc.1", "v1.0.0-rc.1"},
		"upgrade from hidden":     {"v1.0.0-rc.1 v1.0.0 v1.1.0 v1.2.0-rc.1", "v1.1.0", nil, "v1.0.0-rc.1 v1.0.0", "v1.0.0"},
		"patch from hidden":       {"v1.1.0 v1.1.1-rc.1 v1.2.0 v1.3.0-rc.1", "v1.1.0", nil, "v1.2.0 v1.3.0-rc.1", "v1.2.0"},
		"pseudo-version":          {"v1.0.0 " + newer, "v1.0.0", nil, "", ""},
		"untagged":                {older + " " + newer, newer, nil, "", older},
		"+incompatible alone":     {"v1.0.0 v2.0.0+incompatible", "v1.0.0", nil, "", ""},
		"+incompatible, legacy":   {"v1.0.0 v1.1.0 v2.0.0+incompatible", "v1.1.0", mods{"v1.0.0": legacy}, "v1.0.0", "v1.0.0"},
		"+incompatible, selected": {"v1.0.0 v2.0.0+incompatible v3.0.0+incompatible", "v3.0.0+incompatible", mods{"v1.0.0": legacy}, "v1.0.0 v2.0.0+incompatible", "v2.0.0+incompatible"},
		"hidden retraction":       {"v1.0.0 v1.1.0 v1.1.1", "v1.1.1", mods{"v1.1.1": "retract v1.1.0"}, "v1.0.0", "v1.0.0"},
		"visible retraction":      {"v0.9.0 v1.0.0 v1.1.0 v1.1.1", "v0.9.0", mods{"v1.1.1": "retract v1.1.0"}, "v1.0.0 v1.1.0 v1.1.1", "v1.1.1"},
		"retracts everything":     {"v1.0.0 v1.1.0 v1.1.1", "v1.1.1", mods{"v1.1.1": "retract [v0.0.0, v1.1.0]"}, "v1.0.0 v1.1.0", "v1.1.0"},
		"retracts every release":  {"v1.0.0-rc.1 v1.0.0 v1.1.0", "v1.1.0", mods{"v1.1.0": "retract v1.0.0"}, "v1.0.0-rc.1 v1.0.0", "v1.0.0"},
		"retracts itself, too":    {"v1.0.0 v1.0.1 v1.1.0-rc.1", "v1.0.1", mods{"v1.0.1": "retract [v1.0.0, v1.0.1]"}, "v1.1.0-rc.1", "v1.1.0-rc.1"},
		"retracts the retractor":  {"v1.0.0 v1.1.0 v1.2.0 v1.3.0", "v1.3.0", mods{"v1.3.0": "retract v1.2.0", "v1.2.0": "retract v1.1.0"}, "v1.0.0", "v1.0.0"},
		"behind a retraction":     {"v0.9.0-rc.1 v1.0.0 v1.1.0", "v1.0.0", mods{"v1.1.0": "retract v1.1.0"}, "v1.1.0", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := facts{listed: test.listed, modOnly: test.listed, goMods: test.goMods}.module()
			m = m.Without(func(v string) bool { return slices.Contains(strings.Fields(test.hidden), v) })
			if list, latest := strings.Join(m.List(), " "), m.Latest(); list != test.list || latest != test.latest {
				t.Errorf("got list %q and latest %q, want %q and %q", list, latest, test.list, test.latest)
			}
		})
	}
}
