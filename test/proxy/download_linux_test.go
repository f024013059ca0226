package proxy

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestDownloadOntoAFullDiskLeavesAConsistentCache(t *testing.T) {
	t.Parallel()
	const modules = 6 // each module takes about 730 KiB in the module cache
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
		if complete := p.wantConsistent(t, g); complete == modules {
			t.Errorf("%d bytes were enough for all modules", size)
		}
	}
}

func TestDocumentedCIStepsWithDownloadFillTheModuleCache(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/clients.md")
	if err != nil {
		t.Fatal(err)
	}
	// Build a fake release archive with one top-level directory. To keep the archive small, it
	// contains a wrapper script instead of the ringmod binary.
	release := t.TempDir()
	pack := exec.Command("bash", "-c", `install -D /dev/stdin top/ringmod <<<"#!/bin/sh
exec '$0' \"\$@\"" && tar -czf release.tar.gz top`, harness.Binary(t))
	pack.Dir = release
	if out, err := pack.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	p := newDownloadProject(t, 1)
	blocks := regexp.MustCompile("```yaml\n([^`]*ringmod download[^`]*)```").FindAllSubmatch(page, -1)
	if len(blocks) != 2 {
		t.Fatalf("the page has %d YAML blocks with ringmod download, want those for GitHub and GitLab", len(blocks))
	}
	for _, block := range blocks {
		var steps []any
		if err := yaml.Unmarshal(block[1], &steps); err != nil {
			t.Fatal(err)
		}
		script := "set -euo pipefail\n"
		for _, step := range steps {
			if fields, ok := step.(map[string]any); ok {
				step = fields["run"]
			}
			script += strings.ReplaceAll(fmt.Sprintln(step), "/tmp", "$RUNNER_TEMP")
		}
		g := p.newGo(t, p.fake.URL, "RUNNER_TEMP="+t.TempDir(), "RELEASE_URL=file://"+release+"/release.tar.gz")
		job := exec.Command("bash", "-c", script)
		job.Dir, job.Env = g.Dir, g.Env
		if out, err := job.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s%s", err, script, out)
		}
		systest.WantSameFiles(t, "module cache", systest.Snapshot(t, g.ModCache), p.cache)
	}
}
