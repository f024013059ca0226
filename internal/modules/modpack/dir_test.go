//go:build unix

package modpack

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"
)

// shell runs a script in dir with a git configuration that maps https://127.0.0.1/ to home.
func shell(t *testing.T, home, dir, script string) []byte {
	t.Helper()
	config := "[user]\nname=t\nemail=t@example.com\n[protocol]\nallow=never\n[protocol \"file\"]\nallow=always\n[uploadpack]\nallowFilter=true\n" +
		"[url \"file://" + home + "/\"]\ninsteadOf=https://127.0.0.1/\n"
	if err := os.WriteFile(filepath.Join(home, ".gitconfig"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + home, "GIT_CONFIG_NOSYSTEM=1",
		"GOPROXY=direct", "GOSUMDB=off", "GOFLAGS=-modcacherw", "GOTOOLCHAIN=local", "TEST_TELEMETRY_DIR=" + os.DevNull,
	}
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", script, err, out, stderrOf(err))
	}
	return out
}

func stderrOf(err error) []byte {
	if exit, ok := err.(*exec.ExitError); ok { //nolint:errorlint // Output does not wrap it
		return exit.Stderr
	}
	return nil
}

func fromDir(t *testing.T, m module.Version, dir string, opts Options) *Contents {
	t.Helper()
	c, err := FromDir(t.Context(), m, dir, opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func hash(t *testing.T, c *Contents) string {
	t.Helper()
	file, err := os.Create(filepath.Join(t.TempDir(), "module.zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if err := c.WriteZip(t.Context(), file); err != nil {
		t.Fatal(err)
	}
	h1, err := dirhash.HashZip(file.Name(), dirhash.Hash1)
	if err != nil {
		t.Fatal(err)
	}
	return h1
}

const origin = `
git init -q dep; (cd dep; echo 'package dep' >dep.go; git add .; git commit -qm 1)
git init -q m.git; cd m.git; mkdir -p lib/deep lib/testdata/.hg
echo 'module 127.0.0.1/m.git' >go.mod; echo terms >LICENSE
printf '*.bat eol=crlf\n*.auto text=auto\nhidden* export-ignore\nsubst export-subst\n*.bin filter=upper\nid ident\n' >.gitattributes
cd lib; printf 'module 127.0.0.1/m.git/lib\n\ngo 1.21\n' >go.mod
for f in a.go run.bat x.auto hidden.txt big.bin deep/d.go testdata/.hg/x .DS_Store .env 'é x.txt'; do echo text >"$f"; done
echo '$Format:%H$' >subst; echo '$Id$' >id; ln -s a.go link.go; echo .env >.gitignore
git submodule -q add "$HOME/dep" dep
cd ..; git add -f .; git commit -qm 1; git tag v1.0.0; git tag lib/v1.0.0
`

func TestCleanCheckoutHasTheHashOfItsTag(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	shell(t, home, home, origin)
	want := make(map[string]string)
	for _, subdir := range []string{"", "/lib"} {
		var download struct{ Sum string }
		if err := json.Unmarshal(shell(t, home, home, "go mod download -json 127.0.0.1/m.git"+subdir+"@v1.0.0"), &download); err != nil {
			t.Fatal(err)
		}
		want[subdir] = download.Sum
	}
	const clone = `git clone -q "file://$HOME/m.git" . `
	for name, script := range map[string]string{
		"plain":               clone,
		"autocrlf":            clone + "-c core.autocrlf=true",
		"eol":                 clone + "-c core.eol=crlf",
		"no symlinks":         clone + "-c core.symlinks=false",
		"filter":              clone + "-c filter.upper.smudge='tr a-z A-Z' -c filter.upper.clean='tr A-Z a-z'",
		"submodules":          clone + "--recurse-submodules",
		"copied from Windows": clone + "-c core.autocrlf=true -c core.symlinks=false; git config core.autocrlf false; git config core.symlinks true; touch -t 200001010000 lib/*",
		"shallow":             clone + "--depth 1",
		"shared":              `git clone -q --shared "$HOME/m.git" .`,
		"worktree":            `git -C "$HOME/m.git" worktree add -q --detach "$PWD" v1.0.0`,
		"sparse":              clone + "; git sparse-checkout set --no-cone /lib/a.go",
		"partial":             clone + "--filter=blob:none --no-checkout; git sparse-checkout set --no-cone /lib/a.go; git checkout -q v1.0.0",
		"attributes":          clone + "--no-checkout; mkdir -p .git/info; echo '*.go eol=crlf' >.git/info/attributes; git checkout -q v1.0.0",
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			shell(t, home, dir, script)
			for _, subdir := range []string{"/lib", ""} {
				c := fromDir(t, module.Version{Path: "127.0.0.1/m.git" + subdir, Version: "v1.0.0"}, dir+subdir, Options{})
				if got := hash(t, c); got != want[subdir] {
					t.Errorf("%q: got %s with files %q, want %s", subdir, got, c.Paths(), want[subdir])
				}
			}
		})
	}
}

func TestUncommittedFilesAreReported(t *testing.T) {
	t.Parallel()
	const (
		create = `mkdir -p lib/gen; cd lib; echo 'module example.com/repo/lib' >go.mod; touch a.go gone.go; printf '.env\ngen/\n' >.gitignore;`
		commit = `echo terms >../LICENSE; git init -q ..; git add ..; git commit -qm 1;`
		edit   = `echo '// new' >a.go; rm gone.go; touch .env .DS_Store gen/g.go new.go; ln -s a.go link.go;`
	)
	for name, tt := range map[string]struct {
		script                string
		opts                  Options
		files, omitted, noted string
	}{
		"checkout": {
			create + commit + edit,
			Options{},
			".gitignore LICENSE a.go gen/g.go go.mod new.go", ".DS_Store .env gone.go link.go", "LICENSE a.go gen/g.go new.go",
		},
		"include secrets": {create + commit + "touch .env", Options{IncludeSecrets: true}, ".env .gitignore LICENSE a.go go.mod gone.go", "", ".env LICENSE"},
		"exclude ignored": {create + commit + "touch gen/g.go", Options{ExcludeIgnored: true}, ".gitignore LICENSE a.go go.mod gone.go", "gen/g.go", "LICENSE"},
		"no git":          {create + commit + edit, Options{NoGit: true}, ".gitignore a.go gen/g.go go.mod new.go", ".DS_Store .env link.go", "gen/g.go"},
		"no commit yet":   {create + "git init -q; touch .env", Options{}, ".gitignore a.go go.mod gone.go", ".env .git/", ".gitignore a.go go.mod gone.go"},
		"ignored module":  {create + "echo lib >../.gitignore;" + commit + "touch id_rsa", Options{}, ".gitignore a.go go.mod gone.go", "id_rsa", ".gitignore a.go go.mod gone.go"},
		"broken checkout": {create + "echo 'gitdir: missing' >.git; touch id_rsa", Options{}, ".gitignore a.go go.mod gone.go", ".git id_rsa", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			home, dir := t.TempDir(), t.TempDir()
			shell(t, home, dir, tt.script+"\nln -s lib ../current")
			c := fromDir(t, lib, filepath.Join(dir, "current"), tt.opts)
			wantFiles(t, c, tt.files, tt.omitted, tt.noted)
			if broken := name == "broken checkout"; (c.GitError != nil) != broken {
				t.Errorf("GitError = %v", c.GitError)
			}
		})
	}
}

func TestUncommittedSecretsArePublishedOnlyOnRequest(t *testing.T) {
	t.Parallel()
	const (
		create = `echo 'module example.com/repo/lib' >go.mod; mkdir testdata;`
		commit = `git init -q; git add .; git commit -qm 1;`
	)
	for name, tt := range map[string]struct {
		script  string
		opts    Options
		refused []string
	}{
		"untracked":       {create + commit + "touch .env testdata/id_rsa", Options{}, []string{".env", "testdata/id_rsa"}},
		"staged":          {create + commit + "touch .env; git add .env", Options{}, []string{".env"}},
		"modified":        {create + "touch .env;" + commit + "echo A=b >.env", Options{}, []string{".env"}},
		"exclude ignored": {create + commit + "touch .env", Options{ExcludeIgnored: true}, []string{".env"}},
		"no checkout":     {create + "touch .env", Options{}, []string{".env"}},
		"no git":          {create + "touch .env;" + commit, Options{NoGit: true}, []string{".env"}},
		"committed":       {create + "touch testdata/test.key;" + commit + "touch new.go", Options{}, nil},
		"omitted anyway":  {create + commit + "mkdir sub; touch sub/go.mod sub/.env; ln -s go.mod a.key", Options{}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			shell(t, t.TempDir(), dir, tt.script)
			if tt.refused == nil {
				fromDir(t, lib, dir, tt.opts)
				return
			}
			_, err := FromDir(t.Context(), lib, dir, tt.opts)
			if refusal, ok := errors.AsType[*secretsError](err); !ok || !slices.Equal(refusal.paths, tt.refused) {
				t.Errorf("got %v, want a refusal of %q", err, tt.refused)
			}
			tt.opts.IncludeSecrets = true
			if got := fromDir(t, lib, dir, tt.opts).Paths(); !slices.Contains(got, ".env") {
				t.Errorf("with IncludeSecrets: got %q", got)
			}
		})
	}
}

func TestGitignoreAgreesWithGit(t *testing.T) {
	t.Parallel()
	home, dir := t.TempDir(), t.TempDir()
	shell(t, home, dir, `git init -q; echo 'module example.com/repo/lib' >go.mod
printf '# a\n*.o\r\n!keep.o\n/top\nbuild/\n!build/x\nd/**/z\ne/**\n!e/y\n[!a-x]1 \n\\#x\n' >.gitignore
for d in . d d/d d/build build e e/e; do mkdir -p $d; for f in a a.o keep.o top x y z a1 z1 '#x'; do touch "$d/$f"; done; done
touch e/build; printf '!a.o\n/x\n' >d/.gitignore`)
	ignored := func(opts Options) (paths string) {
		for _, n := range fromDir(t, lib, dir, opts).Included {
			if n.Reason == reasonIgnored {
				paths += n.Path + " "
			}
		}
		return paths
	}
	if got, want := ignored(Options{NoGit: true}), ignored(Options{}); got != want || want == "" {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
