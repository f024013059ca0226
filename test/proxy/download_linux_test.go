package proxy

import (
	"os"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestDownloadOntoAFullDiskLeavesASoundCache(t *testing.T) {
	t.Parallel()
	const modules = 6 // each takes about 730 KiB
	p := newDownloadProject(t, modules)
	for _, size := range []int64{16 << 10, 500 << 10, 1500 << 10, 3 << 20} {
		g := p.newGo(t, p.fake.URL)
		if err := os.MkdirAll(g.ModCache, 0o755); err != nil {
			t.Fatal(err)
		}
		resize := systest.MountTmpfs(t, g.ModCache, size)
		if status, _, stderr := runDownload(t, g); status != 1 || !strings.Contains(stderr, "no space left") || strings.Contains(stderr, "SECURITY") {
			t.Errorf("%d bytes: exit status %d, %q", size, status, stderr)
		}
		if err := resize(64 << 20); err != nil {
			t.Fatal(err)
		}
		if complete := p.wantSound(t, g); complete == modules {
			t.Errorf("%d bytes were enough for all modules", size)
		}
	}
}
