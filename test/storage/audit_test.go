package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// commitOf returns a commit hash that consists of one repeated letter.
func commitOf(letter string) string { return strings.Repeat(letter, 40) }

// auditNow repeats "ringmod audit --now" until it has checked the given number of versions, because
// newly fetched ones may not be on disk yet. It returns a map from PATH@VERSION to
// "OLDCOMMIT>NEWCOMMIT", followed by " closed" if the finding has been resolved.
func auditNow(t *testing.T, p *harness.Process, versions int, args ...string) (found map[string]string) {
	t.Helper()
	systest.Eventually(t, fmt.Sprintf("%d versions to be audited", versions), func() bool {
		var checked int
		found, checked = auditOnce(t, p, args...)
		return checked == versions
	})
	return found
}

func auditOnce(t *testing.T, p *harness.Process, args ...string) (found map[string]string, checked int) {
	t.Helper()
	status, out, stderr := harness.Run(t, nil, append([]string{"audit", "--now", "--json", "--addr", p.GRPC}, args...)...)
	if status != 0 {
		t.Fatalf("ringmod audit: status %d\n%s%s", status, out, stderr)
	}
	found = map[string]string{}
	for line := range strings.Lines(out) {
		r := &ringmodv1.AuditResponse{}
		if err := protojson.Unmarshal([]byte(line), r); err != nil {
			t.Fatalf("%v in %s", err, line)
		}
		if r.GetDone() {
			checked += int(r.GetLooked())
		}
		for _, f := range r.GetFindings() {
			text := fmt.Sprintf("%s>%s", f.GetOldCommit(), f.GetNewCommit())
			if f.GetClosedAge() != nil {
				text += " closed"
			}
			found[f.GetModule().GetPath()+"@"+f.GetModule().GetVersion()] = text
		}
	}
	return found, checked
}

func checkFound(t *testing.T, when string, got, want map[string]string) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: found %v, want %v", when, got, want)
	}
}

// filesOf downloads the .info, .mod and .zip files of versions, and returns their content by name.
func filesOf(t *testing.T, gateway *harness.Process, path string, versions ...string) map[string]string {
	t.Helper()
	files := map[string]string{}
	for _, version := range versions {
		for _, ext := range []string{".info", ".mod", ".zip"} {
			name := path + "/@v/" + version + ext
			got, err := systest.Fetch(t, gateway.URL()+"/"+name)
			if err != nil || got.Status != http.StatusOK {
				t.Fatalf("%s: %d %q, %v", name, got.Status, got.Body, err)
			}
			files[name] = got.Body
		}
	}
	return files
}

func checkFiles(t *testing.T, when string, got, want map[string]string) {
	t.Helper()
	for name, data := range want {
		if got[name] != data {
			t.Errorf("%s: the content of %s changed", when, name)
		}
	}
}

// One tag moves and another is deleted at the upstream proxy. "ringmod audit" must report both with
// their commits, and the served content must not change.
func TestAuditDetectsMovedAndDeletedTagsAtAnUpstreamProxy(t *testing.T) {
	t.Parallel()
	const path = "example.com/m"
	module := func(version, commit, goMod string) upstreamtest.Module {
		return upstreamtest.Module{Path: path, Version: version, Commit: commitOf(commit), Files: map[string]string{"go.mod": "module " + path + "\n" + goMod}}
	}
	fake := upstreamtest.New(t, module("v1.0.0", "a", ""), module("v1.1.0", "b", ""), module("v1.2.0", "c", "retract v1.0.0 // loses data\n"),
		upstreamtest.Module{Path: "example.com/other", Version: "v1.0.0"})
	c, gateways := systest.StartCluster(t, fake, 3, 1)
	versions := []string{"v1.0.0", "v1.1.0", "v1.2.0"}
	before := filesOf(t, gateways[0], path, versions...)
	filesOf(t, gateways[0], "example.com/other", "v1.0.0")
	systest.WaitForCompletion(t, c, systest.ObjectsOf(fake, []upstreamtest.Module{{Path: path, Version: "v1.2.0"}, {Path: "example.com/other", Version: "v1.0.0"}}))
	n1 := c.Member("n1")
	fake.Reset()
	checkFound(t, "without a change", auditNow(t, n1, 4), nil)
	if fake.Count(".zip") > 0 || fake.Count(".mod") > 0 {
		t.Errorf("the audit requested a .zip or .mod file: %q", fake.Requests())
	}

	fake.Add(module("v1.0.0", "f", "// moved\n"))
	fake.Remove(path, "v1.1.0")
	fake.Reset()
	want := map[string]string{path + "@v1.0.0": commitOf("a") + ">" + commitOf("f"), path + "@v1.1.0": commitOf("b") + ">"}
	checkFound(t, "changed", auditNow(t, n1, 3, path), want)
	for _, request := range fake.Requests() {
		if !strings.HasSuffix(request, ".info") {
			t.Errorf("the audit requested %s, want only .info files", request)
		}
	}
	for _, version := range versions {
		if n := fake.Count(path + "/@v/" + version + ".info"); n != 1 {
			t.Errorf("got %d upstream requests for %s, want 1", n, version)
		}
	}
	checkFiles(t, "after the audit", filesOf(t, gateways[0], path, versions...), before)
	for _, node := range []string{"n1", "n2", "n3"} {
		p := c.Member(node)
		systest.Within(t, systest.Timeout, "audit through "+node, func() error { // retry, because "ringmod audit" omits nodes that take more than 2 s to respond
			status, out, stderr := harness.Run(t, nil, "audit", "--addr", p.GRPC)
			if status != 0 || !strings.Contains(out, "moved") || !strings.Contains(out, "deleted") || !strings.Contains(out, "2 versions have changed") {
				return fmt.Errorf("status %d\n%s%s", status, out, stderr)
			}
			if node == "n1" {
				t.Logf("ringmod audit:\n%s%s", out, stderr)
			}
			return nil
		})
	}
	systest.Eventually(t, "two events in the logs", func() bool {
		events := 0
		for _, node := range []string{"n1", "n2", "n3"} {
			events += strings.Count(c.Member(node).Log(), "version changed upstream")
		}
		return events == 2
	})
	if got, err := systest.Fetch(t, gateways[0].URL()+"/"+path+"/@v/list"); err != nil || got.Status != http.StatusOK {
		t.Fatalf("list: %d, %v", got.Status, err)
	}
	waitExplain(t, n1, path+"@v1.0.0", "MOVED upstream from commit aaaaaaaaaaaa to ffffffffffff", "RETRACTED by the go.mod of v1.2.0: loses data")
	waitExplain(t, c.Member("n2"), path, path+"@v1.1.0 was DELETED upstream, previously commit bbbbbbbbbbbb", "v1.0.0 RETRACTED")

	c.Member("n3").Kill()
	status, out, stderr := harness.Run(t, nil, "audit", "--addr", n1.GRPC)
	if status != 1 || !strings.Contains(stderr, "n3 did not respond") {
		t.Errorf("with n3 dead: status %d\n%s%s", status, out, stderr)
	}
}

// waitExplain repeats "ringmod explain" until its output contains every string in want. One run is
// not enough, because the command omits nodes that take more than 2 s to respond.
func waitExplain(t *testing.T, p *harness.Process, subject string, want ...string) {
	t.Helper()
	systest.Within(t, systest.Timeout, "explain "+subject, func() error {
		status, out, stderr := harness.Run(t, nil, "explain", subject, "--addr", p.GRPC)
		for _, text := range want {
			if status != 0 || !strings.Contains(out, text) {
				return fmt.Errorf("status %d, want %q in\n%s%s", status, text, out, stderr)
			}
		}
		return nil
	})
}

// The audit must not add files to the node's git clones. Its findings must survive a restart, and
// be marked as closed when a tag is restored.
func TestAuditDetectsMovedAndDeletedTagsInAGitRepository(t *testing.T) {
	t.Parallel()
	const path = "git.example.com/repo"
	s := gitserver.New(t)
	r := s.Repo(path)
	first := r.Commit(map[string]string{"go.mod": "module " + path + "\n"}, "v1.0.0")
	r.Git("tag", "-a", "-m", "annotated", "v1.1.0")
	dir := t.TempDir()
	serve := func() *harness.Process {
		return harness.ServeEnv(t, append(s.Env(), "GIT_CONFIG_GLOBAL="),
			"--data-dir", dir, "--upstream", "direct", "--sumdb", "off", "--node-id", "only")
	}
	p := serve()
	before := filesOf(t, p, path, "v1.0.0", "v1.1.0")
	systest.WaitForStored(t, dir, path+"/@v/list")
	checkFound(t, "without a change", auditNow(t, p, 2), nil)

	second := r.Commit(map[string]string{"a.go": "package repo\n"})
	r.Git("tag", "-f", "v1.0.0")
	r.Git("tag", "-d", "v1.1.0")
	objects := countFiles(t, filepath.Join(dir, "direct", "clones"))
	want := map[string]string{path + "@v1.0.0": first + ">" + second, path + "@v1.1.0": first + ">"}
	checkFound(t, "changed", auditNow(t, p, 2, path), want)
	if got := countFiles(t, filepath.Join(dir, "direct", "clones")); got != objects {
		t.Errorf("the clones have %d files, before the audit %d", got, objects)
	}
	checkFiles(t, "after the audit", filesOf(t, p, path, "v1.0.0", "v1.1.0"), before)
	p.Stop()
	p = serve()
	checkFiles(t, "after a restart", filesOf(t, p, path, "v1.0.0", "v1.1.0"), before)
	status, out, stderr := harness.Run(t, nil, "audit", "--addr", p.GRPC)
	t.Logf("ringmod audit:\n%s%s", out, stderr)
	if status != 0 || !strings.Contains(out, second[:12]) || !strings.Contains(out, "deleted") {
		t.Errorf("after a restart: status %d\n%s%s", status, out, stderr)
	}
	r.Git("tag", "-f", "v1.0.0", first)
	want[path+"@v1.0.0"] += " closed"
	checkFound(t, "restored", auditNow(t, p, 2), want)
	systest.Eventually(t, "the restored tag to be logged", func() bool {
		return strings.Contains(p.Log(), "matches the cached copy again")
	})
	var info struct{ Origin struct{ Hash string } }
	if err := json.Unmarshal([]byte(before[path+"/@v/v1.0.0.info"]), &info); err != nil || info.Origin.Hash != first {
		t.Errorf(".info has commit %q, %v, want %q", info.Origin.Hash, err, first)
	}
}

// countFiles returns the number of regular files below dir, or 0 if dir does not exist.
func countFiles(t *testing.T, dir string) int {
	t.Helper()
	n := 0
	err := filepath.WalkDir(dir, func(_ string, e os.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			n++
		}
		return err
	})
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	return n
}
