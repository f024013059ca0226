package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/testing/crash"
)

// Go runs the real go command with its own module cache, isolated from the machine's Go settings.
type Go struct {
	Dir      string // working directory
	ModCache string
	Env      []string

	t testing.TB
}

// NewGo returns a go command with an empty module cache and working directory. env adds variables,
// such as "GOPROXY=http://127.0.0.1:8080".
func NewGo(t testing.TB, env ...string) *Go {
	t.Helper()
	root := t.TempDir()
	g := &Go{Dir: filepath.Join(root, "work"), ModCache: filepath.Join(root, "mod"), t: t}
	// The go command leaves a telemetry child process behind, which could write to the temporary
	// directory while it is being removed. Telemetry can be disabled only through its mode file
	// (see x/telemetry).
	telemetry := filepath.Join(root, ".config", "go", "telemetry")
	for _, dir := range []string{g.Dir, telemetry} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(telemetry, "mode"), []byte("off\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	shareAutomaticKeys(t, filepath.Join(root, ".config"))
	g.Env = append([]string{
		"XDG_CONFIG_HOME=" + filepath.Join(root, ".config"),
		"HOME=" + root, "PATH=" + os.Getenv("PATH"), "GOPATH=" + filepath.Join(root, "gopath"), "GOBIN=" + filepath.Join(root, "bin"),
		"GOMODCACHE=" + g.ModCache, "GOCACHE=" + buildCache(t), "GOENV=off", "GOFLAGS=-modcacherw", "GOTOOLCHAIN=local",
	}, env...)
	return g
}

// buildCache returns the machine's GOCACHE. Sharing it is safe, because it contains no module
// downloads.
func buildCache(t testing.TB) string {
	t.Helper()
	out, err := exec.Command("go", "env", "GOCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(out))
}

// Write creates a file in the working directory.
func (g *Go) Write(name, content string) {
	g.t.Helper()
	if err := os.WriteFile(filepath.Join(g.Dir, name), []byte(content), 0o600); err != nil {
		g.t.Fatal(err)
	}
}

// Run executes the go command and returns its combined output.
func (g *Go) Run(args ...string) (string, error) {
	cmd := exec.CommandContext(g.t.Context(), "go", args...)
	cmd.Dir, cmd.Env = g.Dir, g.Env
	out, err := cmd.CombinedOutput()
	crash.Check(g.t, "go or its GOAUTH command", string(out))
	return string(out), err
}

// Must executes the go command and fails the test if it fails.
func (g *Go) Must(args ...string) string {
	g.t.Helper()
	out, err := g.Run(args...)
	if err != nil {
		g.t.Fatalf("go %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}
