package modname_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/modules/modname"
)

func TestParseNormalizesUnambiguousInput(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ text, want string }{
		{"github.com/acme/lib", "github.com/acme/lib"},
		{"github.com/acme/lib@v1.2.3", "github.com/acme/lib@v1.2.3"},
		{"github.com/acme/lib/v2@v2.1.0", "github.com/acme/lib/v2@v2.1.0"},
		{"github.com/acme/lib@v2.1.0+incompatible", "github.com/acme/lib@v2.1.0+incompatible"},
		{"gopkg.in/yaml.v3@v3.0.1", "gopkg.in/yaml.v3@v3.0.1"},
		{"github.com/acme/lib@v0.0.0-20240102030405-0123456789ab", "github.com/acme/lib@v0.0.0-20240102030405-0123456789ab"},

		// version queries
		{"github.com/acme/lib@latest", "github.com/acme/lib@latest"},
		{"github.com/acme/lib@master", "github.com/acme/lib@master"},
		{"github.com/acme/lib@0123abc", "github.com/acme/lib@0123abc"},
		{"github.com/acme/lib@1234567", "github.com/acme/lib@1234567"},
		{"github.com/acme/lib@release-1.2", "github.com/acme/lib@release-1.2"},
		{"github.com/acme/lib@v1.2", "github.com/acme/lib@v1.2"},

		// path prefixes
		{"github.com/acme/...", "github.com/acme/..."},
		{"GitHub.com/!acme/...", "github.com/Acme/..."},
		{"https://github.com/acme/...", "github.com/acme/..."},
		{"example.com/...", "example.com/..."},
		{"localhost/...", "localhost/..."},

		// copy-and-paste artifacts
		{" github.com/acme/lib \n", "github.com/acme/lib"},
		{`"github.com/acme/lib"`, "github.com/acme/lib"},
		{"'github.com/acme/lib@v1.2.3'", "github.com/acme/lib@v1.2.3"},
		{"“github.com/acme/lib”", "github.com/acme/lib"},
		{"<https://github.com/acme/lib>", "github.com/acme/lib"},
		{"`github.com/acme/lib`", "github.com/acme/lib"},
		{"\u200bgithub.com/acme/lib\u200b", "github.com/acme/lib"},
		{"github.com/acme/lib/", "github.com/acme/lib"},
		{"GitHub.com/Azure/thing", "github.com/Azure/thing"},
		{"github.com/!azure/thing", "github.com/Azure/thing"},
		{"github.com/!azure/thing@v1.0.0-!r!c1", "github.com/Azure/thing@v1.0.0-RC1"},
		{"github.com%2Facme%2Flib", "github.com/acme/lib"},
		{`github.com\acme\lib`, "github.com/acme/lib"},

		// repository web pages
		{"https://github.com/acme/lib", "github.com/acme/lib"},
		{"https://github.com/acme/lib@v1.2.3", "github.com/acme/lib@v1.2.3"},
		{"https://github.com/acme/lib/v2", "github.com/acme/lib/v2"},
		{"HTTPS://GitHub.com/acme/lib/", "github.com/acme/lib"},
		{"https://github.com/acme/lib?tab=readme", "github.com/acme/lib"},
		{"https://github.com/acme/lib?tab=readme-ov-file#install", "github.com/acme/lib"},
		{"https://github.com/acme/lib#readme", "github.com/acme/lib"},
		{"github.com/acme/lib#v1.2.3", "github.com/acme/lib@v1.2.3"},
		{"https://github.com/acme/lib?ref=v1.2.3", "github.com/acme/lib@v1.2.3"},
		{"https://github.com/acme/lib/tree/v1.2.3", "github.com/acme/lib@v1.2.3"},
		{"github.com/acme/lib/tree/v1.2.3", "github.com/acme/lib@v1.2.3"},
		{"https://github.com/acme/lib/tree/v1.2.3/sub", "github.com/acme/lib@v1.2.3"},
		{"https://github.com/acme/lib/tree/master", "github.com/acme/lib@master"},
		{"https://github.com/acme/lib/blob/master/README.md", "github.com/acme/lib@master"},
		{"https://github.com/acme/lib/blob/v1.2.3/go.mod#L3", "github.com/acme/lib@v1.2.3"},
		{"https://github.com/acme/lib/releases/tag/v1.2.3", "github.com/acme/lib@v1.2.3"},
		{"https://github.com/acme/lib/releases/tag/sub%2Fv1.2.3", "github.com/acme/lib/sub@v1.2.3"},
		{"https://github.com/acme/lib/tree/sub/v1.2.3", "github.com/acme/lib/sub@v1.2.3"},
		{"https://github.com/acme/lib/releases/tag/sub%2Fv2.0.0", "github.com/acme/lib/sub/v2@v2.0.0"},
		{"https://github.com/acme/lib/releases/download/v1.2.3/lib.tgz", "github.com/acme/lib@v1.2.3"},
		{"https://github.com/acme/lib/archive/refs/tags/v1.2.3.tar.gz", "github.com/acme/lib@v1.2.3"},
		{"https://github.com/acme/lib/commit/0123456789abcdef", "github.com/acme/lib@0123456789abcdef"},
		{"https://github.com/acme/lib/releases/latest", "github.com/acme/lib@latest"},
		{"https://www.github.com/acme/lib", "github.com/acme/lib"},
		{"github.com/acme/lib@refs/tags/v1.2.3", "github.com/acme/lib@v1.2.3"}, // as in $GITHUB_REF
		{"github.com/acme/lib@refs/heads/main", "github.com/acme/lib@main"},
		{"https://github.com/acme/lib/pkg/sub", "github.com/acme/lib/pkg/sub"},
		{"https://gitlab.example.com/my.group/lib", "gitlab.example.com/my.group/lib"},
		{"https://gitlab.example.com/group/team/lib/-/tags/v1.2.3", "gitlab.example.com/group/team/lib@v1.2.3"},
		{"https://gitlab.example.com/group/lib/-/tree/v1.2.3?ref_type=tags", "gitlab.example.com/group/lib@v1.2.3"},
		{"https://gitlab.example.com/group/lib/-/releases/v1.2.3", "gitlab.example.com/group/lib@v1.2.3"},
		{"https://gitlab.example.com/group/lib/-/archive/v1.2.3/lib-v1.2.3.zip", "gitlab.example.com/group/lib@v1.2.3"},
		{"https://gitlab.example.com/group/lib/-/tree/main", "gitlab.example.com/group/lib@main"},
		{"https://gitea.example.com/acme/lib/src/tag/v1.2.3", "gitea.example.com/acme/lib@v1.2.3"},
		{"https://gitea.example.com/acme/lib/src/branch/main", "gitea.example.com/acme/lib@main"},
		{"https://codeberg.org/acme/lib/releases/tag/v1.2.3", "codeberg.org/acme/lib@v1.2.3"},
		{"https://bitbucket.org/acme/lib/src/v1.2.3/", "bitbucket.org/acme/lib@v1.2.3"},
		{"https://git.sr.ht/~acme/lib/refs/v1.2.3", "git.sr.ht/~acme/lib@v1.2.3"},
		{"https://go.googlesource.com/mod/+/refs/tags/v0.30.0", "go.googlesource.com/mod@v0.30.0"},

		// clone URLs
		{"git@github.com:acme/lib.git", "github.com/acme/lib"},
		{"git@github.com:acme/lib.git@v1.2.3", "github.com/acme/lib@v1.2.3"},
		{"git@github.com/acme/lib", "github.com/acme/lib"},
		{"github.com:acme/lib", "github.com/acme/lib"},
		{"ssh://git@github.com/acme/lib.git", "github.com/acme/lib"},
		{"ssh://git@git.example.com:2222/team/lib.git", "git.example.com/team/lib"},
		{"git+https://github.com/acme/lib.git#v1.2.3", "github.com/acme/lib@v1.2.3"},
		{"git+https://github.com/acme/lib.git#main", "github.com/acme/lib@main"},
		{"git+ssh://git@github.com/acme/lib.git", "github.com/acme/lib"},
		{"https://github.com/acme/lib.git", "github.com/acme/lib"},
		{"https://user:secret@git.example.com/team/lib.git", "git.example.com/team/lib"},
		{"git.example.com/team/lib.git", "git.example.com/team/lib.git"}, // a module path may end in .git
		{"git.example.com/team/lib.git/sub@v1.0.0", "git.example.com/team/lib.git/sub@v1.0.0"},

		// documentation and proxy pages
		{"https://pkg.go.dev/github.com/acme/lib", "github.com/acme/lib"},
		{"https://modules.corp.example/github.com/acme/lib", "github.com/acme/lib"},
		{"https://modules.corp.example/golang.org/x/mod@v0.30.0", "golang.org/x/mod@v0.30.0"},
		{"https://gitlab.example.com/my.group/lib", "gitlab.example.com/my.group/lib"},
		{"pkg.go.dev/github.com/acme/lib@v1.2.3", "github.com/acme/lib@v1.2.3"},
		{"https://pkg.go.dev/github.com/acme/lib@v1.2.3/pkg/sub#Type", "github.com/acme/lib@v1.2.3"},
		{"https://pkg.go.dev/github.com/acme/lib?tab=versions", "github.com/acme/lib"},
		{"http://127.0.0.1:8080/github.com/acme/lib", "github.com/acme/lib"},
		{"http://127.0.0.1:8080/github.com/acme/lib@v1.2.3", "github.com/acme/lib@v1.2.3"},
		{"http://127.0.0.1:8080/git.example.com/team/lib.git", "git.example.com/team/lib.git"},
		{"http://127.0.0.1:8080/-/m/example.com/lib@v1.2.3", "example.com/lib@v1.2.3"},
		{"http://[::1]:8080/example.com/lib", "example.com/lib"},
		{"http://localhost/example.com/lib", "example.com/lib"},
		{"localhost:8080/example.com/lib", "example.com/lib"},
		{"http://goproxy.example.com:8080/example.com/lib", "example.com/lib"},
		{"https://gitlab.example.com/mirrors/github.com/acme/lib", "gitlab.example.com/mirrors/github.com/acme/lib"},

		// GOPROXY requests and module cache paths
		{"github.com/acme/lib/@v/list", "github.com/acme/lib/@v/list"},
		{"/github.com/acme/lib/@v/v1.2.3.zip", "github.com/acme/lib/@v/v1.2.3.zip"},
		{"github.com/BurntSushi/toml/@v/list", "github.com/!burnt!sushi/toml/@v/list"},
		{"github.com/!burnt!sushi/toml/@v/v1.0.0-RC1.info", "github.com/!burnt!sushi/toml/@v/v1.0.0-!r!c1.info"},
		{"https://proxy.example.com/github.com/acme/lib/@latest", "github.com/acme/lib/@latest"},
		{"https://proxy.example.com/git.example.com/mirrors/github.com/acme/lib/@v/list", "git.example.com/mirrors/github.com/acme/lib/@v/list"},
		{"git.example.com/mirrors/github.com/acme/lib/@v/list", "git.example.com/mirrors/github.com/acme/lib/@v/list"},
		{"https://proxy.example.com/api/go/git.example.com/lib/@v/v1.2.3.mod", "git.example.com/lib/@v/v1.2.3.mod"},
		{"http://127.0.0.1:8080//github.com/acme/lib/@v/list", "github.com/acme/lib/@v/list"},
		{"sumdb/sum.golang.org/latest", "sumdb/sum.golang.org/latest"},
		{"http://127.0.0.1:8080/sumdb/sum.golang.org/latest", "sumdb/sum.golang.org/latest"},
		{"/root/go/pkg/mod/cache/download/github.com/!azure/thing/@v/v1.2.3.zip", "github.com/!azure/thing/@v/v1.2.3.zip"},
		{"/root/go/pkg/mod/github.com/!azure/thing@v1.2.3/file.go", "github.com/Azure/thing@v1.2.3"},
		{"github.com/acme/lib/pkg/mod/x", "github.com/acme/lib/pkg/mod/x"},
	} {
		got, err := modname.Parse(row.text)
		if err != nil || got.String() != row.want {
			t.Errorf("%q: got %q, %v, want %q", row.text, got, err, row.want)
		}
	}
}

func TestParseRejectsAmbiguousOrInvalidInput(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		text        string
		suggestions string
		reason      string
	}{
		{"github.com/acme/lib@1.2.3", "github.com/acme/lib@v1.2.3", "lowercase v"},
		{"github.com/acme/lib@V1.2.3", "github.com/acme/lib@v1.2.3", "lowercase v"},
		{"github.com/acme/lib@2.1.0", "github.com/acme/lib/v2@v2.1.0 github.com/acme/lib@v2.1.0+incompatible", "lowercase v"},
		{"github.com/acme/lib@v1.2.3,", "github.com/acme/lib@v1.2.3", ""},
		{"github.com/acme/lib@^v1.2.3", "github.com/acme/lib@v1.2.3", ""},
		{"github.com/acme/lib@v2.1.0", "github.com/acme/lib/v2@v2.1.0 github.com/acme/lib@v2.1.0+incompatible", "should be v0 or v1"},
		{"github.com/acme/lib/v2@v1.2.3", "github.com/acme/lib@v1.2.3", "v2.x.y"},
		{"github.com/acme/lib/v2@v3.0.0", "github.com/acme/lib/v3@v3.0.0 github.com/acme/lib@v3.0.0+incompatible", ""},
		{"github.com/acme/lib/v2@v2.1.0+incompatible", "github.com/acme/lib/v2@v2.1.0 github.com/acme/lib@v2.1.0+incompatible", ""},
		{"gopkg.in/yaml.v2@v3.0.1", "gopkg.in/yaml.v3@v3.0.1", ""},
		{"gopkg.in/yaml@v2.4.0", "gopkg.in/yaml.v2@v2.4.0", ""},
		{"github.com/acme/lib/releases/tag/v2.1.0", "github.com/acme/lib/v2@v2.1.0 github.com/acme/lib@v2.1.0+incompatible", ""},
		{"https://github.com/acme/lib/tree/v2.1.0", "github.com/acme/lib/v2@v2.1.0 github.com/acme/lib@v2.1.0+incompatible", ""},
		{"https://github.com/acme/lib/releases/tag/1.2.3", "github.com/acme/lib@v1.2.3", ""},
		{"https://github.com/acme/lib/issues/12", "github.com/acme/lib", "not name a version"},
		{"https://github.com/acme/lib/releases", "github.com/acme/lib", "not name a version"},
		{"https://gitlab.example.com/group/lib/-/tags", "gitlab.example.com/group/lib", "not name a version"},
		{"https://github.com/acme/lib/tree/master/service/s3", "github.com/acme/lib@master github.com/acme/lib/service/s3", ""},
		{"github.com/acme/lib#main", "github.com/acme/lib", "follow @"},
		{"github.com/acme/lib@sub/v1.2.3", "github.com/acme/lib/sub@v1.2.3", "directory"},
		{"github.com/acme/lib/sub@refs/tags/sub/v1.2.3", "github.com/acme/lib/sub@v1.2.3", "directory"},
		{"github.com/acme/lib@feature/x", "", "commit hash"},
		{"github.com/acme/lib@upgrade", "github.com/acme/lib@latest", ""},
		{"acme/lib", "github.com/acme/lib", "dot"},
		{"acme/lib@v1.2.3", "github.com/acme/lib@v1.2.3", "dot"},
		{"x/mod", "golang.org/x/mod", "dot"},
		{"lib", "", "dot"},
		{"https://pkg.go.dev/net/http", "", "standard library"},
		{"http://127.0.0.1:8080/acme/lib", "", "dot"},
		{"https://gitlab.example.com:8443/team/lib", "gitlab.example.com/team/lib", "dot"},
		{"github.com/acme/lib/v1", "github.com/acme/lib", ""},
		{"github.com/acme/lib/v1.2.3", "github.com/acme/lib@v1.2.3", ""},
		{"github.com/acme/lib:v1.2.3", "github.com/acme/lib@v1.2.3", ""},
		{"github.com/acme/lib.", "github.com/acme/lib", ""},
		{"(github.com/acme/lib),", "github.com/acme/lib", ""},
		{"github.com/acme/*", "github.com/acme/...", ""},
		{"github.com/acme/lib@v1.2.3/...", "github.com/acme/lib@v1.2.3 github.com/acme/lib/...", "single module"},
		{"github.com/acme/lib/...@v1.2.3", "github.com/acme/lib@v1.2.3", "single module"},
		{"v1.2.3", "", "without a module"},

		// empty parts, as left by unset shell variables
		{"", "", "is empty"},
		{" ", "", "is empty"},
		{"github.com/acme/lib@", "", "omit the @"},
		{"https://github.com/acme/lib@", "", "omit the @"},
		{"http://127.0.0.1:8080/github.com/acme/lib@", "", "omit the @"},
		{"@v1.2.3", "", "no module before @"},
		{"/...", "", ""},
		{"example.com/a@/@", "", ""},
		{"...", "", ""},
		{"github.com//...", "", "is empty"},
		{"github.com/acme//...", "", "is empty"},
		{"https://github.com/acme/lib/tree/", "", "no version after"},
		{"https://github.com/acme/lib/releases/tag/", "", "no version after"},
		{"https://gitlab.example.com/group/lib/-/tags/", "", "no version after"},
		{"https://gitea.example.com/acme/lib/src/tag/", "", "no version after"},
		{"https://github.com/acme/lib?ref=", "", "no version after"},
		{"https://github.com/acme/lib#", "github.com/acme/lib", "nothing follows #"},
		{"github.com/acme/lib/@v/", "", "no version after"},
		{"github.com/acme/lib/@v/.zip", "", ""},
	} {
		got, err := modname.Parse(row.text)
		nameErr, ok := errors.AsType[*modname.Error](err)
		if !ok {
			t.Errorf("%q was parsed as %q, want an error", row.text, got)
			continue
		}
		if suggestions := strings.Join(nameErr.Suggestions, " "); suggestions != row.suggestions || !strings.Contains(nameErr.Reason, row.reason) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%q: got %q and %q, want %q and %q", row.text, suggestions, nameErr.Reason, row.suggestions, row.reason)
		}
	}
}

func TestParseAllExtractsNamesFromCommandsAndGoModLines(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ args, want string }{ // in args, "|" separates the arguments
		{"example.com/a|example.com/b@v1.0.0", "example.com/a example.com/b@v1.0.0"},
		{"example.com/a v1.0.0", "example.com/a@v1.0.0"},
		{"example.com/a|v1.0.0", "example.com/a@v1.0.0"},
		{"example.com/a|@v1.0.0", "example.com/a@v1.0.0"},
		{"example.com/a@|v1.0.0", "example.com/a@v1.0.0"},
		{"example.com/a|latest", "example.com/a@latest"},
		{"example.com/a|v1.0.0|example.com/b|example.com/c", "example.com/a@v1.0.0 example.com/b example.com/c"},
		{"go get example.com/a@v1.0.0", "example.com/a@v1.0.0"},
		{"go get -u example.com/a@v1.0.0", "example.com/a@v1.0.0"},
		{"GOPROXY=direct go get -u -d example.com/a@v1.0.0", "example.com/a@v1.0.0"},
		{"git clone https://github.com/acme/lib.git", "github.com/acme/lib"},
		{"go|get|example.com/a@v1.0.0|example.com/b", "example.com/a@v1.0.0 example.com/b"},
		{"go: downloading example.com/a v1.0.0", "example.com/a@v1.0.0"},
		{"require example.com/a v1.0.0 // indirect", "example.com/a@v1.0.0"},
		{"\texample.com/a v1.0.0 // indirect", "example.com/a@v1.0.0"},
		{"example.com/a v1.0.0/go.mod h1:abc=", "example.com/a@v1.0.0"},
		{`import "example.com/a"`, "example.com/a"},
	} {
		names, err := modname.ParseAll(strings.Split(row.args, "|"))
		var got []string
		for _, n := range names {
			got = append(got, n.String())
		}
		if err != nil || strings.Join(got, " ") != row.want {
			t.Errorf("%q: got %q, %v, want %q", row.args, got, err, row.want)
		}
	}
	for _, args := range []string{"", "example.com/a|", "example.com/a| |example.com/b", "go get", "example.com/a@", "example.com/a|v1.0.0|v1.1.0"} {
		if names, err := modname.ParseAll(strings.Split(args, "|")); err == nil {
			t.Errorf("%q was parsed as %v, want an error", args, names)
		}
	}
}

func TestVersionQueriesAreRejectedAsNotCanonical(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"example.com/a":        "",
		"example.com/a@v1.0.0": "",
		"example.com/a@master": "canonical version",
		"example.com/a@latest": "canonical version",
		"example.com/a@v1.2":   "did you mean example.com/a@v1.2.0?",
	} {
		n, err := modname.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		if err = n.Canonical(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
