package verify_test

import (
	"bytes"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/target"
)

// checkBroken checks that err is a single-line cacheapi.Broken error that contains want. If want is
// empty, err must be nil.
func checkBroken(t *testing.T, what string, err error, want string) {
	t.Helper()
	if want == "" {
		if err != nil {
			t.Errorf("%s: %v, want no error", what, err)
		}
		return
	}
	if err == nil || cacheapi.ReasonOf(err) != cacheapi.Broken || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: %v (%v), want %v with %q", what, err, cacheapi.ReasonOf(err), cacheapi.Broken, want)
	}
	if err != nil && strings.ContainsAny(err.Error(), "\n\r\x00\x1b") {
		t.Errorf("%s: text %q is not one clean line", what, err)
	}
}

func TestInfoFileMustBeValidJSONWithAMatchingCanonicalVersion(t *testing.T) {
	t.Parallel()
	tests := []struct{ name, target, data, want string }{
		{"full", "a.b/c/@v/v1.2.3.info", `{"Version":"v1.2.3","Time":"2024-01-02T03:04:05Z","Origin":{"VCS":"git","Ref":"refs/tags/v1.2.3"}}`, ""},
		{"version only", "a.b/c/@v/v1.2.3.info", `{"Version":"v1.2.3"}`, ""},
		{"unknown fields", "a.b/c/@v/v1.2.3.info", `{"Version":"v1.2.3","Name":1,"Short":[]}`, ""},
		{"another version", "a.b/c/@v/v1.2.3.info", `{"Version":"v1.2.4"}`, `has version "v1.2.4", expected v1.2.3`},
		{"query to a release", "a.b/c/@v/master.info", `{"Version":"v1.2.4"}`, ""},
		{"query to a pseudo-version", "a.b/c/@v/master.info", `{"Version":"v0.0.0-20240102030405-0123456789ab"}`, ""},
		{"query to a branch", "a.b/c/@v/master.info", `{"Version":"master"}`, "non-canonical version"},
		{"query to build metadata", "a.b/c/@v/master.info", `{"Version":"v1.0.0+meta"}`, "non-canonical version"},
		{"latest of another major", "a.b/c/@latest", `{"Version":"v2.0.0"}`, "does not match the module path"},
		{"latest incompatible", "a.b/c/@latest", `{"Version":"v2.0.0+incompatible"}`, ""},
		{"no version", "a.b/c/@latest", `{"Time":"2024-01-02T03:04:05Z"}`, "has no version"},
		{"null", "a.b/c/@latest", `null`, "has no version"},
		{"array", "a.b/c/@latest", `[]`, "not valid version JSON"},
		{"html", "a.b/c/@latest", "<html>\x1b[2J\n</html>", "not valid version JSON"},
		{"empty", "a.b/c/@latest", ``, "not valid version JSON"},
		{"truncated", "a.b/c/@latest", `{"Version":"v1.0.0"`, "not valid version JSON"},
		{"two values", "a.b/c/@latest", `{"Version":"v1.0.0"}{}`, "not valid version JSON"},
		{"bad time", "a.b/c/@v/v1.2.3.info", `{"Version":"v1.2.3","Time":"yesterday"}`, "not valid version JSON"},
		{"bad origin", "a.b/c/@v/v1.2.3.info", `{"Version":"v1.2.3","Origin":"git"}`, "not valid version JSON"},
	}
	for _, test := range tests {
		checkBroken(t, test.name, verify.Info(target.MustParse(test.target), []byte(test.data)), test.want)
	}
}

func TestGoModValidationRejectsInvalidFilesAndReturnsTheGoSumHash(t *testing.T) {
	t.Parallel()
	tests := []struct{ name, data, want string }{
		{"plain", "module a.b/c\n", ""},
		{"fork", "module original.org/x\n\ngo 1.20\n", ""},
		{"quoted", "// x\nmodule \"a.b/c\"\n", ""},
		{"empty", "", "no module directive"},
		{"html", "<html>not found</html>", "no module directive"},
		{"too large", "module a.b/c\n" + strings.Repeat(" ", 16<<20), "limit 16777216"},
	}
	for _, test := range tests {
		_, err := verify.Mod(target.MustParse("a.b/c/@v/v1.2.3.mod"), []byte(test.data))
		checkBroken(t, test.name, err, test.want)
	}
	// The input is the go.mod file of rsc.io/sampler v1.3.0, whose go.sum hash is well known.
	got, err := verify.Mod(target.MustParse("a.b/c/@v/v1.2.3.mod"), []byte("module \"rsc.io/sampler\"\n\nrequire \"golang.org/x/text\" v0.0.0-20170915032832-14c0d48ead0c\n"))
	if want := "h1:T1hPZKmBbMNahiBKFy5HrXp6adAjACjK9JXDnKaTXpA="; got != want || err != nil {
		t.Errorf("Mod = %q, %v, want %q", got, err, want)
	}
}

func TestVersionListIsRejectedIfALineDoesNotStartWithAVersion(t *testing.T) {
	t.Parallel()
	tests := []struct{ name, data, want string }{
		{"empty", "", ""},
		{"plain", "v1.0.0\nv1.1.0-rc.1\nv2.0.0+incompatible\n", ""},
		{"no last newline, blanks, carriage returns, times", "\n v1.0.0\r\n\r\nv1.1.0 2024-01-02T03:04:05Z", ""},
		{"html", "<!DOCTYPE html>\n<html>", `"<!DOCTYPE"`},
		{"prose", "v1.0.0\nnot found", `"not"`},
		{"control", "\x1b[2J", "invalid version"},
	}
	for _, test := range tests {
		checkBroken(t, test.name, verify.List(target.MustParse("a.b/c/@v/list"), []byte(test.data)), test.want)
	}
}

func FuzzInfo(f *testing.F) {
	f.Add([]byte(`{"Version":"v1.2.3","Time":"2024-01-02T03:04:05Z","Origin":{"VCS":"git"}}`))
	f.Add([]byte(`{"Version":"v0.0.0-20240102030405-0123456789ab"}`))
	latest := target.MustParse("a.b/c/@latest")
	f.Fuzz(func(t *testing.T, data []byte) {
		err := verify.Info(latest, data)
		if err != nil {
			checkBroken(t, "info", err, " ")
		}
	})
}

func FuzzMod(f *testing.F) {
	f.Add([]byte("module a.b/c\n"))
	f.Add([]byte("module `a\n"))
	mod := target.MustParse("a.b/c/@v/v1.0.0.mod")
	f.Fuzz(func(t *testing.T, data []byte) {
		h1, err := verify.Mod(mod, data)
		if (err == nil) != (modfile.ModulePath(data) != "") || (err == nil) != strings.HasPrefix(h1, "h1:") {
			t.Errorf("Mod = %q, %v", h1, err)
		}
	})
}

func FuzzList(f *testing.F) {
	f.Add([]byte("v1.0.0\nv1.1.0 x\n"))
	list := target.MustParse("a.b/c/@v/list")
	f.Fuzz(func(t *testing.T, data []byte) {
		if verify.List(list, data) != nil {
			return
		}
		for line := range bytes.Lines(data) {
			if field := bytes.Fields(line); len(field) > 0 && !semver.IsValid(string(field[0])) {
				t.Errorf("List accepts %q", line)
			}
		}
	})
}

var testModule = module.Version{Path: "example.com/m", Version: "v1.2.3"}
