package goenv_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/config/goenv"
)

func needGo(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("go"); err != nil && runtime.GOOS == "windows" {
		t.Skip("needs the go command, which Wine lacks")
	}
}

func TestEnvironmentOverridesTheSettingsFile(t *testing.T) { //nolint:paralleltest // sets environment variables
	needGo(t)
	file := filepath.Join(t.TempDir(), "env")
	if err := os.WriteFile(file, []byte("GOPROXY=https://file.test\nGOPRIVATE=file.test\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, value := range map[string]string{"GOENV": file, "GOPROXY": "", "GOPRIVATE": "process.test", "GONOPROXY": ""} {
		t.Setenv(name, value)
	}
	s, err := goenv.Read(t.Context(), goenv.Options{Env: []string{"GOPRIVATE=option.test"}})
	if err != nil || s["GOPROXY"] != "https://file.test" || s["GONOPROXY"] != "option.test" {
		t.Errorf("got %v, %v", s, err)
	}
	if list, err := goenv.DefaultProxy(t.Context()); err != nil || list == s["GOPROXY"] {
		t.Errorf("the default is %q, %v", list, err)
	}
}

func TestToolchainIsSwitchedOnlyOnRequest(t *testing.T) {
	t.Parallel()
	needGo(t)
	o := goenv.Options{Dir: t.TempDir(), Env: []string{"GOTOOLCHAIN=auto", "GOPROXY=off", "GOWORK=off"}}
	if err := os.WriteFile(filepath.Join(o.Dir, "go.mod"), []byte("module m.test\n\ngo 1.999.0\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if s, err := goenv.Read(t.Context(), o); err != nil || s["GOMOD"] != filepath.Join(o.Dir, "go.mod") {
		t.Errorf("got %v, %v", s, err)
	}
	o.SwitchToolchain = true
	if _, err := goenv.Read(t.Context(), o); err == nil || !strings.Contains(err.Error(), "1.999.0") || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %v, want one line about the toolchain", err)
	}
}

func TestVariablesApplyWithoutTheGoCommand(t *testing.T) { //nolint:paralleltest // sets environment variables
	for name, value := range map[string]string{"PATH": t.TempDir(), "GOPRIVATE": "corp.test", "GONOPROXY": "none", "GONOSUMDB": ""} {
		t.Setenv(name, value)
	}
	s, err := goenv.Current(t.Context())
	if !errors.Is(err, exec.ErrNotFound) || s["GONOPROXY"] != "none" || s["GONOSUMDB"] != "corp.test" {
		t.Errorf("got %v, %v", s, err)
	}
}

func TestEntriesKeepTheirSeparators(t *testing.T) {
	t.Parallel()
	got := goenv.Split(" a.test |,b.test,| direct")
	if want := []goenv.Entry{{Text: "a.test", Sep: "|"}, {Text: "b.test", Sep: ","}, {Text: "direct"}}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got, want := goenv.Join(append(got, got[0])), "a.test|b.test,direct,a.test"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzJoinReversesSplit(f *testing.F) {
	f.Add("https://u:p@a.test/x|b.test, file:///c,,direct")
	f.Add("|, a |")
	f.Fuzz(func(t *testing.T, list string) {
		entries := goenv.Split(list)
		for i, e := range entries {
			last := i == len(entries)-1
			if e.Text == "" || e.Text != strings.TrimSpace(e.Text) || strings.ContainsAny(e.Text, ",|") || !last && e.Sep != "," && e.Sep != "|" {
				t.Errorf("%q yields %q", list, e)
			}
			if last {
				entries[i].Sep = ""
			}
		}
		if again := goenv.Split(goenv.Join(entries)); !slices.Equal(again, entries) {
			t.Errorf("%q yields %q, and then %q", list, entries, again)
		}
	})
}

func TestEverySpellingOfAPrivatePatternIsKept(t *testing.T) {
	t.Parallel()
	for _, s := range []goenv.Settings{
		{"GONOSUMDB": "*,secret.test"},
		{"GONOSUMDB": "secret.test, *,*/*"},
		{"GOPRIVATE": "a.test, secret.test"},
		{"GOPRIVATE": `"secret.test"`},
		{"GOPRIVATE": `["a.test","secret.test"]`},
		{"GONOPROXY": `'local,secret.test/...'`},
	} {
		if p := s.Private(); !p.Match("secret.test/m") || p.Match("public.test/m") {
			t.Errorf("%v: got %q", s, p)
		}
	}
}
