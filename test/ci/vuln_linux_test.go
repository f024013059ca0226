package ci

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestVulnCheckFailsWithoutADatabase runs .ci/vuln with stubs for go and govulncheck. The last element of
// a database's location selects its behavior; the module's is $MODULE.
func TestVulnCheckFailsWithoutADatabase(t *testing.T) {
	t.Parallel()
	bin := t.TempDir()
	for name, script := range map[string]string{
		"go": `[ "$MODULE" != missing ] && if [ "$1" = list ]; then echo "/module/$MODULE"; fi`,
		"govulncheck": `case "$2 $3" in
*missing*) exit 1 ;;
*empty*) echo '{"config": {}}' ;;
*-mode) echo '{"osv": {}}' ;;
*) echo "scanned $2 with $GOTOOLCHAIN"; case $2 in *findings*) exit 3; esac ;;
esac`,
	} {
		// A file that this process writes can still be open in a forked child, and then cannot be executed.
		install := exec.CommandContext(t.Context(), "sh", "-c", `cat >"$0" && chmod +x "$0"`, filepath.Join(bin, name))
		install.Stdin = strings.NewReader("#!/bin/sh\n[ \"$1\" != version ] || exit 0\n" + script + "\n")
		if out, err := install.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	for _, tt := range []struct {
		database, module string
		status           int
		scanned          string
	}{
		{"clean", "missing", 0, "file:///clean"},
		{"findings", "clean", 3, "file:///findings"},
		{"missing", "clean", 0, "file:///module/clean/data/osv"},
		{"empty", "findings", 3, "file:///module/findings/data/osv"},
		{"missing", "missing", 1, ""},
		{"empty", "empty", 1, ""},
	} {
		cmd := exec.CommandContext(t.Context(), "../../.ci/vuln", filepath.Join(bin, "govulncheck"), "go1.99.1")
		cmd.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "GOVULNDB=file:///" + tt.database, "MODULE=" + tt.module}
		out, err := cmd.Output()
		want := ""
		if tt.scanned != "" {
			want = "scanned " + tt.scanned + " with go1.99.1\n"
		}
		if cmd.ProcessState.ExitCode() != tt.status || string(out) != want {
			t.Errorf("database %s, module %s: %v, %q, want status %d, %q", tt.database, tt.module, err, out, tt.status, want)
		}
	}
}
