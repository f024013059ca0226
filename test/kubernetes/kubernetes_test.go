//go:build linux

// Package kubernetes runs the commands of docs/deploy/kubernetes.md against a real Kubernetes cluster. It is
// skipped unless run by 'make kubernetes-test'.
package kubernetes

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
)

// operator runs the commands of docs/deploy/kubernetes.md in a directory that has the files they
// need.
type operator struct {
	t            *testing.T
	dir          string
	page         string
	env          []string
	fake         *upstreamtest.Server
	placeholders *strings.Replacer // replaces the page's example values
}

// newOperator starts an upstream that the pods can reach, and writes Helm values that let the chart
// run on a single small machine.
func newOperator(t *testing.T) *operator {
	t.Helper()
	image := regexp.MustCompile(`(?m)ringmod_(.+)_image.tar$`).FindStringSubmatch(os.Getenv("IMAGES"))
	if image == nil {
		t.Skip("run by make kubernetes-test")
	}
	page, err := os.ReadFile("../../docs/deploy/kubernetes.md")
	if err != nil {
		t.Fatal(err)
	}
	o := &operator{t: t, dir: t.TempDir(), page: string(page)}
	o.fake = upstreamtest.NewUnstarted(t, upstreamtest.Module{Path: "example.com/first", Version: "v1.0.0"})
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "10.0.0.1:0") // reachable from the pods
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: o.fake}}
	server.Start()
	t.Cleanup(server.Close)
	tag := strings.ReplaceAll(image[1], "+", "-") // the version of a modified checkout ends in "+dirty"
	values := fmt.Sprintf(`image: {tag: %q}
settings: {sumdb: %q}
node: {spread: ScheduleAnyway, resources: {requests: {cpu: 10m}}}
gateway: {resources: {requests: {cpu: 10m}}}
`, tag, o.fake.SumdbKey())
	if err := os.WriteFile(filepath.Join(o.dir, "values.yaml"), []byte(values), 0o600); err != nil {
		t.Fatal(err)
	}
	o.placeholders = strings.NewReplacer("registry.example.com/", "ghcr.io/ringmod/", "https://mirror.example.com", server.URL,
		"helm install ringmod deploy/helm", "helm install ringmod deploy/helm -f values.yaml")
	// Admin commands run where no pod is reachable; see .ci/kubernetes.
	o.run(`ln -s "$REPO/deploy" . && printf '#!/bin/sh\nexec ip netns exec workstation "$PROGRAM" "$@"\n' | install -D /dev/stdin bin/ringmod`)
	return o
}

// follow runs the shell block of kubernetes.md that follows the comment "<!-- run by
// TestKubernetesGuideWorks at PLACE -->". It first defines the shell function "store_keys" from
// the same page.
func (o *operator) follow(place string) {
	o.t.Helper()
	block := regexp.MustCompile("(?s)<!-- run by TestKubernetesGuideWorks at " + place + " -->\n```sh\n(.*?)```").FindStringSubmatch(o.page)
	if block == nil {
		o.t.Fatalf("the page has no block for %s", place)
	}
	o.run(regexp.MustCompile(`(?ms)^store_keys\(\).*?^}\n`).FindString(o.page) + block[1])
}

// run executes commands in bash.
func (o *operator) run(script string) string {
	o.t.Helper()
	repo, _ := filepath.Abs("../..")
	cmd := exec.CommandContext(o.t.Context(), "bash", "-c", "set -eu -o pipefail\nPATH=bin:$PATH\n"+o.placeholders.Replace(script))
	cmd.Dir = o.dir
	cmd.Env = slices.Concat(os.Environ(), o.env, []string{"REPO=" + repo, "PROGRAM=" + harness.Binary(o.t), "XDG_CONFIG_HOME=" + o.dir + "/config"})
	out, err := cmd.CombinedOutput()
	if err != nil {
		pods, _ := exec.CommandContext(o.t.Context(), "kubectl", "describe", "pods", "--all-namespaces").Output()
		o.t.Fatalf("%v\n%s\nprinted\n%s\n%s", err, script, out, pods)
	}
	return string(out)
}

// ready waits until the gateway and node rollouts are complete and the Service responds.
func (o *operator) ready() {
	o.t.Helper()
	o.run("for each in deployment/ringmod-gateway statefulset/ringmod-node; do kubectl rollout status --timeout=5m $each; done")
	o.run("until curl -fs " + o.service() + "/healthz; do sleep 0.2; done") // kube-proxy may not route to the Service yet
}

// during runs action while a client repeatedly downloads a zip through the Service, with a new
// connection each time. A failed download fails the test.
func (o *operator) during(what string, action func()) {
	o.t.Helper()
	url := o.service() + "/example.com/first/@v/v1.0.0.zip"
	want, result := o.fake.Zip("example.com/first", "v1.0.0"), make(chan error, 1)
	var done atomic.Bool
	go func() {
		for range time.Tick(20 * time.Millisecond) {
			if err := download(o.t.Context(), url, want); err != nil || done.Load() {
				result <- err
				return
			}
		}
	}()
	action()
	done.Store(true)
	if err := <-result; err != nil {
		o.t.Errorf("%s: a client got %v\n%s", what, err, o.run("kubectl get node,pod,endpointslice && kubectl get event --sort-by=.lastTimestamp | tail -n 50"))
	}
}

// forward forwards the first node's port to the workstation until stop is called or the test ends, and waits
// until "ringmod status" succeeds.
func (o *operator) forward() (stop func()) {
	o.t.Helper()
	ctx, cancel := context.WithCancel(o.t.Context())
	cmd := exec.CommandContext(ctx, "ip", "netns", "exec", "workstation", "kubectl", "port-forward", "ringmod-node-0", "8082")
	stop = func() {
		cancel()
		_ = cmd.Wait()
	}
	o.t.Cleanup(stop)
	if err := cmd.Start(); err != nil {
		o.t.Fatal(err)
	}
	o.await("ringmod status")
	return stop
}

// await repeats a command until it succeeds, for at most three minutes.
func (o *operator) await(command string) {
	o.t.Helper()
	o.run("until " + command + "; do ((SECONDS < 180)); sleep 1; done")
}

// rotate performs steps of a key rotation. After each, it waits until all members have the new
// files, by rotating a copy of the keys.
func (o *operator) rotate(steps int) {
	o.t.Helper()
	const confirmed = "rm -rf trial && cp -a keys trial && ringmod rotate trial"
	o.await(confirmed)
	for range steps {
		o.follow("rotate")
		o.await(confirmed)
	}
}

func download(ctx context.Context, url string, want []byte) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	r.Close = true
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("%s and %d bytes of %d", resp.Status, len(got), len(want))
	}
	return err
}

// service returns the gateway Service's URL inside the Kubernetes cluster.
func (o *operator) service() string {
	o.t.Helper()
	return "http://" + strings.TrimSpace(o.run("kubectl get service ringmod -o jsonpath='{.spec.clusterIP}'")) + ":8080"
}

// TestKubernetesGuideWorks installs, upgrades, resizes and uninstalls the chart, rotates its keys
// and moves it from certificates, as docs/deploy/kubernetes.md describes. Marker comments in that
// page refer to this test by name.
func TestKubernetesGuideWorks(t *testing.T) {
	t.Parallel()
	o := newOperator(t)
	o.installWithoutARegion()
	o.follow("install")
	o.ready()
	g := harness.NewGo(t, "GOPROXY="+o.service(), "GOSUMDB="+o.fake.SumdbKey())
	g.Must("mod", "download", "example.com/first@v1.0.0")

	o.upgradeToEdgesAndPrivateModules()
	o.during("deleting a node pod", func() {
		o.run("kubectl delete pod ringmod-node-1")
		o.ready()
	})
	o.during("enlarging the volumes", func() {
		o.follow("enlarge")
		o.ready()
	})
	o.during("adding nodes", func() {
		o.follow("grow")
		o.ready()
	})
	stop := o.forward()
	o.purgeAfterAnEdgeRollout()
	o.during("requiring tokens", func() {
		o.run("echo 'anyone - *,!git.example.com' >tokens")
		o.follow("tokens")
		o.ready()
	})
	o.warmAndExport()
	o.during("rotating the keys", func() { o.rotate(3) })
	o.during("removing nodes", func() {
		o.follow("shrink")
		o.ready()
	})
	stop()
	o.run("helm uninstall ringmod && kubectl wait --for=delete pod --all --timeout=2m")
	o.run("kubectl apply --dry-run=server -f deploy/kubernetes/laptop.yaml -f deploy/kubernetes/ringmod.yaml")
	if left := o.run("kubectl get all,pdb,pvc,secret -o name | grep ringmod | grep -v data-ringmod-node"); left != "secret/ringmod-gateway-key\nsecret/ringmod-node-key\n" {
		t.Errorf("got remaining objects %s, want only the Secrets and the nodes' volumes", left)
	}
	o.moveFromCertificates()
}

// moveFromCertificates installs the chart with certificates on the existing volumes, and moves it
// to new keys.
func (o *operator) moveFromCertificates() {
	o.t.Helper()
	o.run(`rm -r keys config && kubectl delete secret ringmod-node-key ringmod-gateway-key
ringmod certs certs --node ringmod-node-0 --node ringmod-node-1 --node ringmod-node-2 --gateway ringmod --operator me
kubectl create secret generic ringmod-node $(printf ' --from-file=%s' certs/{ca.pem,gossip.key,node-*})
kubectl create secret generic ringmod-gateway $(printf ' --from-file=%s' certs/{ca.pem,gateway-*})
helm install ringmod deploy/helm --set settings.upstream=https://mirror.example.com`)
	o.env = []string{"RINGMOD_PEER_CA=certs/ca.pem", "RINGMOD_PEER_CERT=certs/operator-me.pem", "RINGMOD_PEER_KEY=certs/operator-me-key.pem"}
	o.ready()
	o.during("moving from certificates", func() {
		o.follow("move")
		o.env = append(o.env, "RINGMOD_CLUSTER_KEY_FILE=keys/operator.key")
		o.ready()
		stop := o.forward()
		o.rotate(2)
		stop()
		o.follow("finish")
		o.ready()
	})
	o.env = nil
	o.forward()
}
