package goauth

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/shell"
	"github.com/ringmod/ringmod/internal/config/goenv"
)

func writeNetrc(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "netrc")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func threeGateways() *account {
	return &account{Gateway: "https://a.test", Listed: []string{"https://b.test", "https://c.test"}}
}

func TestPrintedSettingsPreserveOtherEntriesAndAreStable(t *testing.T) {
	t.Parallel()
	const pair, helper, standard = "https://a.test|https://b.test", "r auth --gateway https://a.test", "https://mirror.test,direct"
	for _, tt := range []struct{ name, before, want string }{
		{"GOPROXY", standard, pair},
		{"GOPROXY", "https://x.test|direct", pair + ",direct"},
		{"GOPROXY", "file:///m,c.test/,direct", "file:///m,https://a.test|https://c.test,direct"},
		{"GOPROXY", "direct,a.test", pair + ",direct"},
		{"GOPROXY", "https://u:p@a.test/-/age/7d", "https://a.test/-/age/7d|https://b.test/-/age/7d"},
		{"GONOSUMDB", "none", "git.test"},
		{"GONOSUMDB", "*.x.test", "*.x.test,git.test"},
		{"GOAUTH", "", helper + "; netrc"},
		{"GOAUTH", "off", helper},
		{"GOAUTH", `git /d;"/x y/r" auth --gateway=https://b.test/; r auth --gateway https://x.test`, helper + "; git /d; r auth --gateway https://x.test"},
	} {
		for _, before := range []string{tt.before, tt.want} {
			l := Login{Program: "r", Prompts: io.Discard, GoEnv: goenv.Settings{tt.name: before}, DefaultProxy: standard, Getenv: func(string) string { return "" }}
			if got := l.goSettings(threeGateways(), "a.test", "git.test,'$(x)',a\nb"); got[tt.name] != tt.want {
				t.Errorf("%s=%s: got %q, want %s", tt.name, before, got, tt.want)
			}
		}
	}
}

func TestLoginReportsCompetingSettingsWithoutTheirSecrets(t *testing.T) {
	t.Parallel()
	env := goenv.Settings{"RINGMOD_TOKEN": "secret", "GOAUTH": "netrc", "GOPROXY": "https://u:secret@x.test", "GONOPROXY": "git.test"}
	var prompts strings.Builder
	l := Login{
		Program: "r", Prompts: &prompts, GoEnv: env, Getenv: func(name string) string { return env[name] },
		Netrc: writeNetrc(t, "machine b.test login u password secret"),
	}
	want := []string{"GOPROXY=https://a.test|https://b.test", "GONOSUMDB=git.test", "GOAUTH=r auth --gateway https://a.test; r auth --netrc-once"}
	if got := pairs(l.goSettings(threeGateways(), "a.test", "git.test")); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	for _, name := range []string{"RINGMOD_TOKEN", "GOAUTH", "GOPROXY", "GONOPROXY", l.Netrc} {
		if got := prompts.String(); !strings.Contains(got, name) || strings.Contains(got, "secret") {
			t.Errorf("want %s and no secret in:\n%s", name, got)
		}
	}
	for last, want := range map[string]bool{"netrc": true, "r auth --netrc-once": false} {
		if got := NetrcDisplaces("r auth --gateway https://b.test; "+last, l.Netrc, "https://b.test"); got != want {
			t.Errorf("with %s, NetrcDisplaces = %v", last, got)
		}
	}
}

func TestNetrcOncePrintsNothingAfterAFailedRequest(t *testing.T) {
	t.Parallel()
	helper := Helper{NetrcOnce: true, Netrc: writeNetrc(t, "machine x.test/go login u password p")}
	for want, args := range map[string][]string{"https://x.test/go\n\nAuthorization: Basic dTpw\n\n": nil, "": {"https://x.test/go/m"}} {
		var out strings.Builder
		if err := helper.Run(t.Context(), args, nil, &out); err != nil || out.String() != want {
			t.Errorf("%q: got %q, %v", args, &out, err)
		}
	}
}

func TestQuotesInAPreservedSettingAreEscaped(t *testing.T) {
	t.Parallel()
	for powerShell, want := range map[bool]string{false: `go env -w 'GOAUTH=x '\''a b'\'''`, true: `go env -w 'GOAUTH=x ''a b'''`} {
		if got := (shell.Shell{PowerShell: powerShell}).GoEnv("GOAUTH=x 'a b'"); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func FuzzAcceptedGatewaysAreSingleWordsOfGOAUTH(f *testing.F) {
	f.Add("a.test/-/age/7d | https://u:p@b.test:8/go/", "r auth --gateway")
	f.Fuzz(func(t *testing.T, address, setting string) {
		gateways, err := gatewayURLs(address)
		if err != nil {
			return
		}
		for _, gateway := range gateways {
			if !isWord(gateway) || strings.ContainsAny(gateway, `'";,|`) {
				t.Errorf("%q was accepted", gateway)
			}
		}
		l := Login{Prompts: io.Discard, GoEnv: goenv.Settings{"GOPROXY": setting, "GOAUTH": setting}, Getenv: func(string) string { return "" }}
		l.goSettings(&account{Gateway: gateways[0]}, address, setting)
	})
}

func TestLoginRemovesOnlyTheClustersPatternsFromGONOPROXY(t *testing.T) {
	t.Parallel()
	for direct, want := range map[string]struct {
		value   string // empty if the setting stays
		warning bool
	}{
		"git.test/team":                   {value: "none"},
		"git.test/team,other.test":        {value: "other.test"},
		"git.test/team/lib,git.test/team": {value: "none"},
		"other.test":                      {},
		"git.test":                        {warning: true},
		"git.test/team,git.test/*":        {value: "git.test/*", warning: true},
	} {
		var prompts strings.Builder
		l := Login{Prompts: &prompts, GoEnv: goenv.Settings{"GONOPROXY": direct}, Getenv: func(string) string { return "" }}
		got := l.goSettings(threeGateways(), "a.test", "git.test/team")["GONOPROXY"]
		if got != want.value || (prompts.Len() > 0) != want.warning {
			t.Errorf("GONOPROXY=%s: got %q and the warnings %q, want %+v", direct, got, &prompts, want)
		}
	}
}
