package proxy

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const (
	hookSecret = "a secret that only we know"
	pushedRepo = "example.com/owner/repo"
)

// sendPush sends g a GitHub push webhook signed with key, and returns the response's status and
// body.
func sendPush(t *testing.T, g *harness.Process, key, tag string) string {
	t.Helper()
	body := []byte(`{"ref":"refs/tags/` + tag + `","repository":{"clone_url":"https://` + pushedRepo + `.git"}}`)
	m := hmac.New(sha256.New, []byte(key))
	m.Write(body)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, g.URL()+"/-/hooks/push", bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("X-GitHub-Event", "push")
	req.Header.Set("X-GitHub-Delivery", "of "+tag)
	req.Header.Set("X-Hub-Signature-256", "sha256="+hex.EncodeToString(m.Sum(nil)))
	resp, err := g.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return fmt.Sprintf("%d %s", resp.StatusCode, text)
}

// checkTag returns an error unless g lists tag and serves its .info file.
func checkTag(g *harness.Process, path, tag string) error {
	status, list, err := systest.Get(g, path+"/@v/list")
	if err != nil || status != http.StatusOK || !strings.Contains(list, tag+"\n") {
		return fmt.Errorf("%s lists %q with %d, %w", g.Name, list, status, err)
	}
	if status, text, err := systest.Get(g, path+"/@v/"+tag+".info"); err != nil || status != http.StatusOK {
		return fmt.Errorf("%s: .info returned %d, %q, %w", g.Name, status, text, err)
	}
	return nil
}

// wantNoNewTag fails the test if g lists v1.1.0 or serves its .info file.
func wantNoNewTag(t *testing.T, g *harness.Process, path string) {
	t.Helper()
	if _, list, err := systest.Get(g, path+"/@v/list"); err != nil || strings.Contains(list, "v1.1.0") {
		t.Errorf("%s lists %q, %v", g.Name, list, err)
	}
	if status, _, err := systest.Get(g, path+"/@v/v1.1.0.info"); err != nil || status != http.StatusNotFound {
		t.Errorf("%s: .info returned %d, %v", g.Name, status, err)
	}
}

// countRequests returns the number of upstream requests that end in suffix.
func countRequests(fake *upstreamtest.Server, suffix string) (n int) {
	for _, r := range fake.Requests() {
		if strings.HasSuffix(r, suffix) {
			n++
		}
	}
	return n
}

// Each gateway first caches a "not found" response for a tag. A signed webhook to one gateway must
// then make the tag visible on all of them, with one upstream request for the version list. Badly
// signed and replayed webhooks must have no effect.
func TestPushWebhookMakesANewTagVisibleOnAllGateways(t *testing.T) {
	t.Parallel()
	secrets := filepath.Join(t.TempDir(), "secrets")
	if err := os.WriteFile(secrets, []byte(hookSecret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	fake := upstreamtest.New(t)
	c := harness.NewCluster(t, "--upstream", fake.URL)
	for _, name := range []string{"n1", "n2", "n3"} {
		c.StartNode(harness.Spec{Name: name})
	}
	gateways := []*harness.Process{c.StartGateway(harness.Spec{Name: "g1"})}
	hookGateway := c.StartGateway(harness.Spec{Name: "g2", Flags: []string{"--hook-secret-file", secrets}})
	follower := c.StartGateway(harness.Spec{Name: "g3", ViewFrom: []string{c.Member("n1").GRPC}})
	gateways = append(gateways, hookGateway, follower)
	c.WaitConverged()
	tag := func(path, version string) {
		fake.Add(upstreamtest.Module{Path: path, Version: version, Files: map[string]string{"go.mod": "module " + path + "\n"}})
	}
	for _, path := range []string{pushedRepo, pushedRepo + "/sub", "example.com/owner/other"} {
		tag(path, "v1.0.0")
		for _, g := range gateways {
			wantNoNewTag(t, g, path)
		}
		tag(path, "v1.1.0")
	}
	for what, got := range map[string]string{
		"a bad signature":                        sendPush(t, hookGateway, "another secret, of no host", "v1.1.0"),
		"a gateway without a secret":             sendPush(t, gateways[0], hookSecret, "v1.1.0"),
		"a --view-from gateway without a secret": sendPush(t, follower, hookSecret, "v1.1.0"),
	} {
		if !strings.HasPrefix(got, "403 ") && !strings.HasPrefix(got, "404 ") {
			t.Errorf("%s: %s", what, got)
		}
	}
	for _, g := range gateways {
		wantNoNewTag(t, g, pushedRepo)
	}
	lists := countRequests(fake, pushedRepo+"/@v/list")
	if got := sendPush(t, hookGateway, hookSecret, "v1.1.0"); !strings.HasPrefix(got, "200 refreshing") {
		t.Fatal(got)
	}
	for _, g := range gateways {
		for _, path := range []string{pushedRepo, pushedRepo + "/sub"} {
			t.Logf("%s lists the new tag of %s %v after the webhook", g.Name, path, systest.Within(t, systest.Timeout, g.Name+" to list the tag", func() error { return checkTag(g, path, "v1.1.0") }))
		}
		wantNoNewTag(t, g, "example.com/owner/other")
	}
	if n, spare := countRequests(fake, pushedRepo+"/@v/list")-lists, systest.Stalls(c); n < 1 || n > 1+spare {
		t.Errorf("upstream received %d requests for the list after the hook, want 1 and at most %d more after failovers", n, spare)
	}

	tag(pushedRepo, "v1.2.0")
	if got := sendPush(t, hookGateway, hookSecret+"?", "v1.2.0"); !strings.HasPrefix(got, "403 ") {
		t.Errorf("a bad signature: %s", got)
	}
	if got := sendPush(t, hookGateway, hookSecret, "v1.1.0"); !strings.Contains(got, "duplicate delivery") {
		t.Errorf("the same hook again: %s", got)
	}
	for _, g := range gateways {
		if _, list, err := systest.Get(g, pushedRepo+"/@v/list"); err != nil || strings.Contains(list, "v1.2.0") {
			t.Errorf("%s lists %q after a replay, %v", g.Name, list, err)
		}
	}
	status, out, errOut := harness.Run(t, nil, "refresh", pushedRepo, "example.com/none", "--addr", c.Running()[0].GRPC)
	if status != 1 || !strings.Contains(out, "updated, 3 versions") || !strings.Contains(out, "Notified: g1, g2, g3, n1, n2 and n3.") || strings.Contains(out, "NOT NOTIFIED") {
		t.Errorf("refresh exited with status %d:\n%s%s", status, out, errOut)
	}
	for _, g := range gateways {
		systest.Within(t, systest.Timeout, g.Name+" to list the tag", func() error { return checkTag(g, pushedRepo, "v1.2.0") })
	}
}

func TestTagWithoutAWebhookIsListedWithinAMinute(t *testing.T) {
	t.Parallel()
	if suite.Short() {
		t.Skip("waits for about a minute; run by make test-long")
	}
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 3, 2)
	gateways = append(gateways, c.StartGateway(harness.Spec{Name: "g3", ViewFrom: []string{c.Member("n1").GRPC}}))
	c.WaitConverged()
	const path = "example.com/quiet"
	// Query the gateways five seconds apart, so that the later ones get a list that the node has
	// already cached for a while. Caching it again at a gateway must not extend its lifetime.
	for i, g := range gateways {
		if i == 0 {
			fake.Add(upstreamtest.Module{Path: path, Version: "v1.0.0"})
		}
		if err := checkTag(g, path, "v1.0.0"); err != nil {
			t.Fatal(err)
		}
		wantNoNewTag(t, g, path)
		time.Sleep(5 * time.Second)
	}
	fake.Add(upstreamtest.Module{Path: path, Version: "v1.1.0"})
	start := time.Now()
	for _, g := range gateways {
		systest.Within(t, time.Minute-time.Since(start), g.Name+" to list the tag", func() error { return checkTag(g, path, "v1.1.0") })
		t.Logf("%s lists the tag after %v", g.Name, time.Since(start).Round(time.Millisecond))
	}
}
