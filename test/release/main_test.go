//go:build linux

// Package release tests the output of 'make release' by installing, upgrading and removing the packages and
// running the images. 'make release-test' runs it as root; without -tool, the tests are skipped.
package release

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"

	"github.com/ringmod/ringmod/internal/testing/confighome"
	"github.com/ringmod/ringmod/test/harness"
)

var tool = flag.String("tool", "", "program that makes releases, built from tools/release")

// The versions that the tests release, in order.
const (
	firstVersion  = "v0.98.0"
	secondVersion = "v0.99.0"
)

// TestMain re-executes the test binary in a private mount namespace, so that its mounts are
// invisible to other processes and disappear when it exits.
func TestMain(m *testing.M) {
	flag.Parse()
	if *tool == "" || os.Getenv("IN_NAMESPACE") != "" {
		removeConfig := confighome.Isolate()
		status := m.Run()
		removeConfig()
		os.RemoveAll(sharedDir)
		harness.RemoveBinary()
		os.Exit(status)
	}
	cmd := exec.Command("unshare", append([]string{"--mount", "--propagation", "private", os.Args[0]}, os.Args[1:]...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "IN_NAMESPACE=yes"), os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// sharedDir contains the releases that all tests share.
var sharedDir string

// firstRelease builds all artifacts of firstVersion once, and returns the parent of their dist
// directory.
var firstRelease = sync.OnceValues(func() (string, error) {
	var err error
	if sharedDir, err = os.MkdirTemp("", "ringmod-release-"); err != nil {
		return "", err
	}
	return sharedDir, makeRelease(sharedDir, firstVersion, "archives packages image direct chart")
})

// secondRelease builds the packages of secondVersion once, and returns the directory that contains
// them.
var secondRelease = sync.OnceValues(func() (string, error) {
	dir, err := firstRelease()
	if err == nil {
		dir = filepath.Join(dir, "next")
		err = errors.Join(os.Mkdir(dir, 0o755), makeRelease(dir, secondVersion, "packages"))
	}
	return filepath.Join(dir, "dist"), err
})

func secondArtifact(t *testing.T, suffix string) string {
	t.Helper()
	dir, err := secondRelease()
	if err != nil {
		t.Fatal(err)
	}
	return findOne(t, dir, suffix)
}

// needTool skips the test unless it is run by 'make release-test', which provides the release tool
// and root privileges.
func needTool(t *testing.T) {
	t.Helper()
	if *tool == "" {
		t.Skip("run by make release-test")
	}
}

// firstArtifact returns the path of the artifact of firstVersion whose name ends in suffix.
func firstArtifact(t *testing.T, suffix string) string {
	t.Helper()
	needTool(t)
	dir, err := firstRelease()
	if err != nil {
		t.Fatal(err)
	}
	return findOne(t, filepath.Join(dir, "dist"), suffix)
}

func findOne(t *testing.T, dir, suffix string) string {
	t.Helper()
	found, _ := filepath.Glob(filepath.Join(dir, "*"+suffix))
	if len(found) != 1 {
		t.Fatalf("%d files end with %s in %s", len(found), suffix, dir)
	}
	return found[0]
}

// makeRelease builds the given parts of a release for this platform into dir/dist. It works in a
// new clone under dir, copied from the first release's clone if there is one. If the version has no
// tag yet, it tags a new commit with release notes.
func makeRelease(dir, version, parts string) error {
	script := `set -eu
from=$PLACE/clone # the checkout may move on meanwhile
[ -d "$from" ] || from=$(git rev-parse --show-toplevel)
git clone -q "file://$from" "$DIR/clone"
cd "$DIR/clone"
if ! git rev-parse -q --verify "refs/tags/$VERSION"; then
	printf '\n## %s\n\n### Action required\n\nNone.\n' "${VERSION#v}" >>CHANGELOG.md
	git -c user.name=test -c user.email=test@example.com commit -q -a -m "$VERSION" --date 2026-01-02T03:04:05Z
	git tag "$VERSION"
fi
"$TOOL" -out "$DIR/dist" -platforms "$PLATFORM" -parts "$PARTS"`
	cmd := exec.Command("bash", "-c", script)
	absolute, err := filepath.Abs(*tool)
	if err != nil {
		return err
	}
	cmd.Env = append(os.Environ(), "DIR="+dir, "PLACE="+sharedDir, "VERSION="+version, "PARTS="+parts, "PLATFORM=linux/"+runtime.GOARCH, "TOOL="+absolute,
		"GIT_COMMITTER_DATE=2026-01-02T03:04:05Z")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("releasing %s: %w\n%s", version, err, out)
	}
	return nil
}

// The test builds firstVersion again in a different directory, omitting the "direct" container
// image. It compares all checksums except those of the files that describe that image.
func TestReleaseIsReproducible(t *testing.T) { //nolint:paralleltest // uses all CPUs
	want, err := os.ReadFile(firstArtifact(t, "SHA256SUMS"))
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "another", "place")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := makeRelease(dir, firstVersion, "archives packages image chart"); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(filepath.Join(dir, "dist", "SHA256SUMS"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(got)) {
		describesImages := strings.Contains(line, "_sbom") || strings.Contains(line, "IMAGE-DIGESTS")
		if !describesImages && !bytes.Contains(want, []byte(line)) {
			t.Errorf("%sis not among\n%s", line, want)
		}
	}
}

// run runs a bash script and returns its output. It fails the test on error.
func run(t *testing.T, script string, env ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-c", "set -eu -o pipefail\n"+script)
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s\nprinted\n%s", err, script, out)
	}
	return string(out)
}

func TestBinaryInTarballReportsTheReleaseVersion(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	run(t, `tar -xzf "$FILE" -C "$DIR" --strip-components=1`, "FILE="+firstArtifact(t, ".tar.gz"), "DIR="+dir)
	if got := run(t, `"$DIR/ringmod" version`, "DIR="+dir); !strings.HasPrefix(got, "ringmod "+firstVersion+" ") {
		t.Errorf("got version %q, want %s", got, firstVersion)
	}
}

// The test installs ringmod from a file:// proxy. Its dependencies come from the local module
// cache.
func TestGoInstalledBinaryReportsTheReleaseVersion(t *testing.T) {
	t.Parallel()
	clone := filepath.Join(filepath.Dir(filepath.Dir(firstArtifact(t, "SHA256SUMS"))), "clone")
	proxy, path := t.TempDir(), module.Version{Path: "github.com/ringmod/ringmod", Version: firstVersion}
	versions := filepath.Join(proxy, path.Path, "@v")
	run(t, `mkdir -p "$TO"
echo "$VERSION" >"$TO/list"
echo "{\"Version\":\"$VERSION\"}" >"$TO/$VERSION.info"
cp "$CLONE/go.mod" "$TO/$VERSION.mod"`, "TO="+versions, "VERSION="+firstVersion, "CLONE="+clone)
	f, err := os.Create(filepath.Join(versions, firstVersion+".zip"))
	if err == nil {
		err = errors.Join(zip.CreateFromVCS(f, path, clone, firstVersion, ""), f.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	modCache := strings.TrimSpace(run(t, "go env GOMODCACHE"))
	g := harness.NewGo(t, "GOPROXY=file://"+proxy+",file://"+modCache+"/cache/download", "GOSUMDB=off",
		"CGO_ENABLED=0", "GOFLAGS=-modcacherw -trimpath")
	g.Must("install", path.Path+"/cmd/ringmod@"+firstVersion)
	if got := run(t, `"$BIN/ringmod" version`, "BIN="+filepath.Join(filepath.Dir(g.Dir), "bin")); !strings.HasPrefix(got, "ringmod "+firstVersion+" ") {
		t.Errorf("got version %q, want %s", got, firstVersion)
	}
}
