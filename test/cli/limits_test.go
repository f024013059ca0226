//go:build unix

package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
)

func TestWarmAndExportRejectInputFilesOverTheSizeLimit(t *testing.T) {
	t.Parallel()
	p := harness.Serve(t, "--upstream", "off", "--data-dir", t.TempDir())
	for _, args := range [][]string{{"warm"}, {"export", "--output", filepath.Join(t.TempDir(), "out.tar")}} {
		if status, text := p.Command(t.Context(), append(args, "/dev/zero")...); status != 2 || !strings.Contains(text, "64 MiB") {
			t.Errorf("%s: exit status %d, %q, want 2 and the limit", args[0], status, text)
		}
	}
}
