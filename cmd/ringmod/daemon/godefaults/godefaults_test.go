package godefaults

import (
	"testing"

	"github.com/ringmod/ringmod/internal/config/goenv"
)

func TestGoEnvDeterminesWhetherPrivateModulesBypassUpstreamProxies(t *testing.T) {
	t.Parallel()
	const corp = "corp.test"
	for name, test := range map[string]struct {
		env    goenv.Settings
		origin mirror
		want   bool
	}{
		"GONOSUMDB alone":                {goenv.Settings{"GONOSUMDB": corp}, mirror{}, false},
		"GOPRIVATE":                      {goenv.Settings{"GOPRIVATE": corp, "GONOPROXY": corp}, mirror{GOPRIVATE: corp, GONOPROXY: corp}, true},
		"GONOPROXY alone":                {goenv.Settings{"GONOPROXY": corp}, mirror{}, true},
		"GONOPROXY=none for the mirror":  {goenv.Settings{"GOPRIVATE": corp, "GONOPROXY": "none"}, mirror{GOPRIVATE: corp, GONOPROXY: "none"}, false},
		"GONOPROXY=none for the gateway": {goenv.Settings{"GOPRIVATE": corp, "GONOPROXY": "none"}, mirror{GOPRIVATE: corp, GONOPROXY: corp}, true},
		"GOPRIVATE set later":            {goenv.Settings{"GOPRIVATE": corp, "GONOPROXY": "none"}, mirror{}, true},
	} {
		bypass := unproxied(test.env, test.origin)
		if got := bypass(corp + "/m"); got != test.want || bypass("example.com/m") {
			t.Errorf("%s: bypasses the list: %t, want %t", name, got, test.want)
		}
	}
}

func TestSavedGOPROXYIsPlacedBeforeTheOtherProxies(t *testing.T) {
	t.Parallel()
	for _, test := range [][3]string{
		{"https://a,direct", "", "https://a,direct"},
		{"https://a", "direct", "https://a"},
		{"https://a,direct", "https://b,direct", "https://a,https://b,direct"},
		{"https://a|https://b", "https://b", "https://a|https://b"},
		{"https://a", "https://b", "https://a,https://b"},
	} {
		if got := prepend(test[0], test[1]); got != test[2] {
			t.Errorf("prepend(%q, %q) = %q, want %q", test[0], test[1], got, test[2])
		}
	}
}

func TestDefaultPrivateOmitsOnlyTheGONOSUMDBPatternsThatMatchEverything(t *testing.T) {
	t.Setenv("GOENV", "off")
	t.Setenv("GOPRIVATE", "")
	for list, want := range map[string]string{
		"*":                     "",
		"*,corp.test":           "corp.test",
		"*, *,*/*, *.corp.test": "*.corp.test",
		"*,corp.test,bad.test[": "corp.test",
	} {
		t.Setenv("GONOSUMDB", list)
		if got, err := Private(t.Context()); got != want || err != nil {
			t.Errorf("GONOSUMDB=%q: got %q, %v, want %q", list, got, err, want)
		}
	}
}
