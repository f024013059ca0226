package proxy

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// zipOf returns a module zip of example.com/lib. The package declares a constant with the value of
// text, and a separate file contains pad.
func zipOf(t *testing.T, version, text string, pad []byte) []byte {
	t.Helper()
	const path = "example.com/lib"
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for name, content := range map[string]io.Reader{
		"go.mod": strings.NewReader("module " + path + "\n\ngo 1.21\n"), "lib.go": strings.NewReader("package lib\n\nconst Text = \"" + text + "\"\n"),
		"pad": bytes.NewReader(pad),
	} {
		w, err := z.CreateHeader(&zip.FileHeader{Name: path + "@" + version + "/" + name}) // uncompressed
		if err == nil {
			_, err = io.Copy(w, content)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// wantPublish publishes a version of example.com/lib that contains the given text, and checks that
// the response status equals want.
func wantPublish(t *testing.T, gateway *harness.Process, token, version, text string, want int) {
	t.Helper()
	content := zipOf(t, version, text, nil)
	if got, body := putZip(t, gateway, token, version, bytes.NewReader(content), int64(len(content))); got != want {
		t.Fatalf("%s with %q by %q: got %d %s, want %d", version, text, token, got, body, want)
	}
}

// putZip uploads a version of example.com/lib to a gateway and returns the response. If the request
// fails, it returns 0 and the error text.
func putZip(t *testing.T, gateway *harness.Process, token, version string, content io.Reader, size int64) (status int, text string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPut, gateway.URL()+"/-/publish/example.com/lib/@v/"+version+".zip", content)
	if err != nil {
		t.Fatal(err)
	}
	req.ContentLength = size
	req.SetBasicAuth("any", token)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body)
}

// Publishing a version again must succeed with the same content and fail with different content.
func TestPublishedVersionIsFoundByGoCommand(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	p := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", "off", "--archive", "file://"+t.TempDir(), "--auth-file", systest.TokenFile(t))
	g := harness.NewGo(t, "GOPROXY="+p.URL(), "GOSUMDB=off")
	g.Write("go.mod", "module example.com/main\n\ngo 1.21\n")
	if out, err := g.Run("get", "example.com/lib@latest"); err == nil {
		t.Fatalf("go get found the module before it was published:\n%s", out)
	}
	wantPublish(t, p, "reader-Zk3uVq8w-x", "v1.0.0", "first", http.StatusForbidden)
	wantPublish(t, p, systest.PublishToken, "v1.0.0", "first", http.StatusCreated)
	wantPublish(t, p, systest.PublishToken, "v1.0.0", "first", http.StatusOK)
	wantPublish(t, p, systest.PublishToken, "v1.0.0", "second", http.StatusConflict)
	if out := g.Must("get", "example.com/lib@latest"); !strings.Contains(out, "added example.com/lib v1.0.0") {
		t.Errorf("go get printed\n%s", out)
	}
	wantPublish(t, p, systest.PublishToken, "v1.1.0", "third", http.StatusCreated)
	if out := g.Must("get", "example.com/lib@latest"); !strings.Contains(out, "v1.0.0 => v1.1.0") {
		t.Errorf("go get printed\n%s", out)
	}
}

func TestPublishingReportsFilesThatMatchGitignore(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, "--upstream", "off", "--sumdb", "off")
	node := c.StartNode(harness.Spec{Name: "n", Flags: []string{"--archive", "file://" + t.TempDir()}})
	gateway := c.StartGateway(harness.Spec{Name: "g", Flags: []string{"--auth-file", systest.TokenFile(t)}})
	c.WaitConverged()
	files := fstest.MapFS{
		"go.mod": {Data: []byte("module example.com/lib\n")}, ".gitignore": {Data: []byte(".env\ngen.go\n")}, ".env": {}, "gen.go": {},
	}
	dir := t.TempDir()
	var upload bytes.Buffer
	z := zip.NewWriter(&upload)
	if err := errors.Join(os.CopyFS(dir, files), z.AddFS(files), z.Close()); err != nil {
		t.Fatal(err)
	}

	status, _, stderr := harness.Run(t, []string{"RINGMOD_TOKEN=" + systest.PublishToken}, "publish", dir, "example.com/lib@v1.0.0", "--gateway", gateway.URL())
	if status != 0 {
		t.Fatalf("publish exited with status %d: %s", status, stderr)
	}
	status, body := putZip(t, gateway, systest.PublishToken, "v1.0.0", &upload, int64(upload.Len()))
	if status != http.StatusOK {
		t.Errorf("PUT of the same files: got %d %s, want 200", status, body)
	}
	for _, report := range []string{stderr, body} {
		if !strings.Contains(report, "omitted .env") || !strings.Contains(report, "included gen.go") {
			t.Errorf("the report does not list .env and gen.go:\n%s", report)
		}
	}
	logged := regexp.MustCompile(`publish.*reader(=|":")ci\b`)
	for _, p := range []*harness.Process{node, gateway} {
		systest.Eventually(t, "the token name is logged", func() bool { return logged.MatchString(p.Log()) })
	}
}

// checkLatest returns an error unless g resolves example.com/lib@latest to version.
func checkLatest(t *testing.T, g *harness.Process, version string) error {
	t.Helper()
	resp, err := g.Client().Get(g.URL() + "/example.com/lib/@latest")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && !strings.Contains(string(text), strconv.Quote(version)) {
		err = fmt.Errorf("%s returned %s", g.HTTP, text)
	}
	return err
}

// The test also checks that a purge removes the version from @latest and from the archive.
func TestPublishedVersionIsServedWhileUpstreamHangs(t *testing.T) {
	t.Parallel()
	fake, store := upstreamtest.New(t), t.TempDir()
	p := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", "off", "--archive", "file://"+store, "--auth-file", systest.TokenFile(t))
	fake.Fault("example.com", upstreamtest.Fault{DelayHeader: time.Hour})
	for _, version := range []string{"v1.0.0", "v1.1.0"} {
		wantPublish(t, p, systest.PublishToken, version, "", http.StatusCreated)
		if err := checkLatest(t, p, version); err != nil {
			t.Error(err)
		}
		for _, file := range []string{".info", ".mod", ".zip"} {
			if _, err := systest.Digest(t.Context(), p.URL()+"/example.com/lib/@v/"+version+file); err != nil {
				t.Error(err)
			}
		}
	}
	if status, out := p.Command(t.Context(), "purge", "--yes", "example.com/lib@v1.1.0"); status != 0 {
		t.Fatalf("purge exited with status %d: %s", status, out)
	}
	if err := checkLatest(t, p, "v1.0.0"); err != nil {
		t.Error(err)
	}
	wantPublish(t, p, systest.PublishToken, "v1.1.0", "", http.StatusGone)
	systest.Eventually(t, "the purged zip is deleted from the archive", func() bool {
		_, err := os.Stat(filepath.Join(store, "example.com/lib/@v/v1.1.0.zip"))
		return errors.Is(err, fs.ErrNotExist)
	})
}
