package deploy

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/ringmod/ringmod/internal/archive/archivetest"
)

// The test starts the pods of each manifest with the Secrets that docs/deploy/kubernetes.md creates.
func TestKubernetesManifestsFormAWorkingCluster(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../deploy/kubernetes/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			runManifest(t, readText(t, file), withKeys)
		})
	}
}

func TestKubernetesManifestKeepsWorkingWithCertificateSecrets(t *testing.T) {
	t.Parallel()
	runManifest(t, readText(t, "../../deploy/kubernetes/ringmod.yaml"), withCertificates)
}

func TestChartPodsFormAClusterWithEachKindOfCredentials(t *testing.T) {
	t.Parallel()
	const longName = "a-region-with-the-longest-name-0" // the gateway must shorten its host name to form an ID
	for name, tt := range map[string]struct {
		values  string
		secrets credentials
	}{
		"default":          {"", withCertificates},
		"cert-manager":     {"certificates.from=cert-manager", withCertificates},
		"secret and keys":  {"certificates.from=keys,certificates.previous=secret", withBoth},
		"issuer and keys":  {"certificates.from=keys,certificates.previous=cert-manager", withBoth},
		"keys, long names": {"certificates.from=keys,regions[0].name=" + longName, withKeys},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runManifest(t, renderChart(t, "settings.upstream=https://mirror.example.com,node.replicas=2,gateway.replicas=1,"+tt.values), tt.secrets)
		})
	}
}

func TestChartGivesOnlyNodesAWorkloadIdentity(t *testing.T) {
	t.Parallel()
	var accounts, users []string
	for _, o := range parseManifest(t, renderChart(t, `node.serviceAccount.annotations.azure\.workload\.identity/client-id=id`)) {
		if pod := o.Spec.Template; o.Kind == "ServiceAccount" {
			accounts = append(accounts, o.Metadata.Name)
		} else if pod.Spec.Account != "" {
			users = append(users, strings.Join([]string{o.Kind, pod.Spec.Account, pod.Metadata.Labels["azure.workload.identity/use"]}, " "))
		}
	}
	if !slices.Equal(accounts, []string{"ringmod-node"}) || !slices.Equal(users, []string{"StatefulSet ringmod-node true"}) {
		t.Errorf("got the accounts %q, used by %q", accounts, users)
	}
}

func TestChartIngressRetriesA503OnceAndAcceptsLargeUploads(t *testing.T) {
	t.Parallel()
	text := renderChart(t, "ingress.host=go.example.com")
	for _, want := range []string{
		"proxy-next-upstream: error timeout http_503",
		`proxy-next-upstream-tries: "2"`,
		"upstream-hash-by: $remote_addr$upstream_addr",
		"proxy-body-size: 500m",
		`proxy-request-buffering: "off"`,
	} {
		if !strings.Contains(text, " nginx.ingress.kubernetes.io/"+want+"\n") {
			t.Errorf("the Ingress lacks the annotation %s", want)
		}
	}
}

func TestChartBoundsZipMemoryAndLabelsPodsOfAnExistingAccount(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]bool{
		"node.pod.serviceAccountName=a,node.settings.archive=azblob://c": true, "node.pod.serviceAccountName=a,gateway.resources.limits.memory=1Gi": false,
	} {
		manifest := renderChart(t, values)
		for _, text := range []string{"--zip-memory=", "azure.workload.identity/use"} {
			if strings.Contains(manifest, text) != want {
				t.Errorf("%s: want %s: %v", values, text, want)
			}
		}
	}
}

func TestChartDerivesSeedsImagesAndRulesFromItsValues(t *testing.T) {
	t.Parallel()
	const upstream = "settings.upstream=https://mirror.example.com,"
	for _, row := range []struct{ text, with, without string }{
		{"=ringmod-node-us:", "regions[0].name=eu,regions[1].name=us", "regions[0].name=eu,regions[1].name=us,regions[1].node.replicas=0"},
		{"ringmod-direct:", "settings.private=git.example.com", "settings.private=none"},
		{"DISK_CACHE_EPHEMERAL", "gateway.settings.disk-cache=1GiB", "gateway.settings.disk-cache=1GiB,gateway.settings.cache-dir=/kept"},
		{`ringmod_disk_dead{namespace="default",release="ringmod"}`, "monitoring.enabled=true", "monitoring.enabled=false"},
	} {
		if !strings.Contains(renderChart(t, upstream+row.with), row.text) || strings.Contains(renderChart(t, upstream+row.without), row.text) {
			t.Errorf("want %s with %s, but not with %s", row.text, row.with, row.without)
		}
	}
}

func TestOnlyNewKeylessReleasesGetTheirOwnClusterName(t *testing.T) {
	t.Parallel()
	const keyless = "certificates.from=none"
	long := strings.Repeat("n", 62)
	flag := regexp.MustCompile(`--cluster=(.*)`)
	for _, row := range []struct{ values, flag, want string }{
		{keyless, "--namespace=a", `ringmod\.a`},
		{keyless, "--namespace=" + long, `ringmod\.n{46}-[0-9a-f]{8}`},
		{keyless, "--is-upgrade", "ringmod"},
		{keyless + ",settings.cluster=ringmod", "--namespace=a", "ringmod"},
		{"certificates.from=keys", "--namespace=a", "ringmod"},
	} {
		got := flag.FindAllStringSubmatch(renderChart(t, row.values, row.flag), -1)
		if len(got) != 2 || got[0][1] != got[1][1] || !regexp.MustCompile("^"+row.want+"$").MatchString(got[0][1]) {
			t.Errorf("%s %s: got %q, want %s for nodes and gateways", row.values, row.flag, got, row.want)
		}
	}
}

func TestUpgradeOfAKeylessReleaseKeepsTheClusterNameOfItsPods(t *testing.T) {
	t.Parallel()
	const workload = `{"spec": {"template": {"metadata": {"labels": {"app.kubernetes.io/part-of": %q}}, "spec": {"containers": [{"args": ["--cluster=%s"]}]}}}}`
	const resource = `{"name": %q, "kind": %q, "namespaced": true, "verbs": ["get", "list"]}`
	for _, name := range []string{"ringmod", "ringmod.default"} {
		responses := map[string]string{
			"/version": `{"major": "1", "minor": "34", "gitVersion": "v1.34.0"}`,
			"/api":     `{"versions": ["v1"]}`,
			"/apis": `{"groups": [{"name": "apps", "versions": [{"groupVersion": "apps/v1", "version": "v1"}]},
				{"name": "policy", "versions": [{"groupVersion": "policy/v1", "version": "v1"}]}]}`,
			"/apis/policy/v1": `{"groupVersion": "policy/v1", "resources": [` + fmt.Sprintf(resource, "poddisruptionbudgets", "PodDisruptionBudget") + `]}`,
			"/api/v1":         `{"groupVersion": "v1", "resources": [` + fmt.Sprintf(resource, "services", "Service") + `]}`,
			"/apis/apps/v1": `{"groupVersion": "apps/v1", "resources": [` +
				fmt.Sprintf(resource+","+resource, "deployments", "Deployment", "statefulsets", "StatefulSet") + `]}`,
			"/apis/apps/v1/namespaces/default/deployments": `{"apiVersion": "apps/v1", "kind": "DeploymentList", "items": []}`,
			"/apis/apps/v1/namespaces/default/statefulsets": `{"apiVersion": "apps/v1", "kind": "StatefulSetList", "items": [` +
				fmt.Sprintf(workload+","+workload, "ringmod", name, "other", "other.default") + `]}`,
		}
		api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, ok := responses[r.URL.Path]
			if !ok {
				http.NotFound(w, r)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprint(w, body)
		}))
		t.Cleanup(api.Close)
		text := renderChart(t, "certificates.from=none", "--is-upgrade", "--dry-run=server", "--disable-openapi-validation",
			"--kubeconfig", os.DevNull, "--kube-apiserver", api.URL)
		if got := strings.Count(text, "--cluster="+name+"\n"); got != 2 {
			t.Errorf("%d of 2 workloads keep the name %s:\n%s", got, name, text)
		}
	}
}

// renderChart returns the chart's manifest for the given --set argument and further flags of helm.
func renderChart(t *testing.T, values string, flags ...string) string {
	t.Helper()
	helm, err := exec.LookPath("../../.tmp/bin/helm")
	if err != nil && os.Getenv("CI") != "true" {
		t.Skipf("%v: make test-system installs it", err)
	}
	cmd := exec.CommandContext(t.Context(), helm, "template", "ringmod", "../../deploy/helm", "--namespace", "default", "--set", values)
	cmd.Args = append(cmd.Args, flags...)
	cmd.Env = append(os.Environ(), "KUBECACHEDIR="+t.TempDir())
	cmd.Stderr = t.Output()
	text, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// runManifest starts the pods of a manifest and builds through each gateway. Both the pods and the
// builds connect through Service names.
func runManifest(t *testing.T, text string, secrets credentials) {
	t.Helper()
	all := parseManifest(t, text)
	d := newDeployment(t, all.containers())
	d.makeSecrets(all, secrets)
	d.run()
	for _, c := range d.containers {
		for key := range strings.FieldsSeq(d.runOn(c.machine(), "ls -A /etc/ringmod-key 2>/dev/null || true")) {
			if key != c.args[0]+".key" {
				t.Errorf("%s mounts %s", c.name, key)
			}
		}
		if c.args[0] == "gateway" {
			d.runOn("berlin developer", "go env -w GOPROXY=http://"+c.names[0]+":8080")
			d.build("berlin", "first")
		}
	}
	d.wantFetches("first", fetchingRegions(d.containers))
}

// fetchingRegions counts the regions whose nodes fetch from upstream.
func fetchingRegions(containers []container) int {
	regions := map[string]bool{}
	for _, c := range containers {
		if c.args[0] != "node" || slices.Contains(c.args, "--fetch=remote") {
			continue
		}
		flags := slices.DeleteFunc(slices.Clone(c.args), func(arg string) bool { return !strings.HasPrefix(arg, "--region=") })
		regions[strings.Join(flags, " ")] = true
	}
	return len(regions)
}

// credentials selects the Secrets that exist in an installation.
type credentials int

const (
	withKeys credentials = iota
	withCertificates
	withBoth // at the first step of the move to keys
)

// certificateSecrets is a script that creates the Secrets for certificates.from=secret.
const certificateSecrets = `ringmod certs certs --node ringmod-node-0 --node ringmod-node-1 --node ringmod-node-2 --gateway ringmod --operator me
install -D -t sources/ringmod-node certs/{ca.pem,gossip.key,node-*}
install -D -t sources/ringmod-gateway certs/{ca.pem,gateway-*}
`

// fakeKubectl defines a kubectl shell function that writes each Secret to a directory, with one
// file per key.
const fakeKubectl = `install -D "$PROGRAM" bin/ringmod; PATH=bin:$PATH XDG_CONFIG_HOME=$HOME/.config
kubectl() {
	if [ "$*" = "apply -f -" ]; then return; fi
	[ "$1 $2 $3" = "create secret generic" ]
	mkdir -p "sources/$4"
	for arg in "${@:5}"; do
		case $arg in --from-file=*) cp "${arg#*=}" "sources/$4" ;; esac
	done
}
`

// makeSecrets creates the Secrets that the pods of a manifest use.
func (d *deployment) makeSecrets(all manifest, secrets credentials) {
	d.t.Helper()
	dir := d.machines["berlin developer"].Dir
	script, flags := fakeKubectl, ""
	if secrets != withKeys {
		script += certificateSecrets
		flags += fmt.Sprintf(" --peer-ca %[1]s/ca.pem --peer-cert %[1]s/operator-me.pem --peer-key %[1]s/operator-me-key.pem", dir+"/certs")
	}
	if secrets != withCertificates {
		start := map[credentials]string{withKeys: `ringmod init keys --addr .*`, withBoth: `ringmod init keys --from-certs .*`}[secrets]
		script += regexp.MustCompile(`(?ms)^store_keys\(\).*?^}\n`).FindString(d.page) + regexp.MustCompile(start).FindString(d.page) + "\nstore_keys\n"
		flags += " --cluster-key-file " + dir + "/keys/operator.key"
	}
	if slices.Contains(d.containers[0].args, "--insecure") {
		flags = ""
	}
	d.adminFlags = flags
	for _, o := range all { // issue a certificate for each Certificate object, as cert-manager would
		for _, uri := range o.Spec.URIs {
			id := strings.Split(strings.TrimPrefix(uri, "spiffe://"), "/")
			script += fmt.Sprintf("ringmod certs certs --cluster %s --%s %s\n", id[0], id[1], id[2])
			for from, to := range map[string]string{"ca": "ca.crt", id[1] + "-" + id[2]: "tls.crt", id[1] + "-" + id[2] + "-key": "tls.key"} {
				script += fmt.Sprintf("install -D certs/%s.pem sources/%s/%s\n", from, o.Spec.SecretName, to)
			}
		}
	}
	d.runOn("berlin developer", script)
	d.writeSecret("ringmod-tokens", "tokens", "anyone - *\n")
	d.writeSecret("ringmod-credentials", "credentials.yaml", "git.example.com: {token: 0123456789abcdef}\n")
	for _, variable := range d.startBucket() {
		name, value, _ := strings.Cut(variable, "=")
		d.writeSecret("ringmod-archive", name, value)
	}
}

// startBucket starts an S3 server at the upstream's site and returns the environment variables for
// accessing it.
func (d *deployment) startBucket() []string {
	d.t.Helper()
	l, err := d.Sites[2].ListenOn(d.t.Context(), 9000)
	if err != nil {
		d.t.Fatal(err)
	}
	s := archivetest.NewServer(d.t)
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: s}}
	server.Start()
	d.t.Cleanup(server.Close)
	s.URL = server.URL
	return s.Environ()
}

// manifest is a file in deploy/kubernetes, or the rendered chart.
type manifest []object

// object holds the relevant fields of any Kubernetes object in a manifest.
type object struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		Replicas int
		Selector map[string]any
		Template struct {
			Metadata struct{ Labels map[string]string }
			Spec     podSpec
		}
		URIs       []string `yaml:"uris"` // set in a cert-manager Certificate
		SecretName string   `yaml:"secretName"`
	}
}

type podSpec struct {
	Account    string `yaml:"serviceAccountName"`
	Grace      int    `yaml:"terminationGracePeriodSeconds"`
	Containers []struct {
		Args []string
		Env  []struct {
			Name, Value string
			ValueFrom   struct {
				FieldRef struct {
					FieldPath string `yaml:"fieldPath"`
				} `yaml:"fieldRef"`
			} `yaml:"valueFrom"`
		}
		EnvFrom []struct {
			SecretRef struct{ Name string } `yaml:"secretRef"`
		} `yaml:"envFrom"`
		Ports []struct {
			Name string
			Port int `yaml:"containerPort"`
		}
		Lifecycle struct {
			PreStop struct{ Sleep struct{ Seconds int } } `yaml:"preStop"`
		}
		Liveness  probe `yaml:"livenessProbe"`
		Readiness probe `yaml:"readinessProbe"`
		Mounts    []struct {
			Name string
			Path string `yaml:"mountPath"`
		} `yaml:"volumeMounts"`
	}
	Volumes []struct {
		Name   string
		Secret struct {
			Name     string `yaml:"secretName"`
			Mode     int    `yaml:"defaultMode"`
			Items    items
			Optional bool
		}
		Projected struct {
			Mode    int `yaml:"defaultMode"`
			Sources []struct {
				Secret struct {
					Name  string
					Items items
				}
			}
		}
	}
}

// items selects and renames the keys of a Secret.
type items []struct{ Key, Path string }

func (all items) files() (files [][2]string) {
	for _, item := range all {
		files = append(files, [2]string{item.Key, item.Path})
	}
	return files
}

type probe struct {
	HTTPGet struct{ Path, Port string } `yaml:"httpGet"`
}

func parseManifest(t *testing.T, text string) (all manifest) {
	t.Helper()
	for d := yaml.NewDecoder(strings.NewReader(text)); ; {
		var o object
		err := d.Decode(&o)
		if errors.Is(err, io.EOF) {
			return all
		}
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, o)
	}
}

// containers returns the container of each pod. Each container gets the names of the Services that
// select its pod as additional host names.
func (all manifest) containers() (containers []container) {
	for _, o := range all {
		for i := range o.Spec.Replicas {
			c := o.container(fmt.Sprintf("%s-%d", o.Metadata.Name, i), fmt.Sprintf("192.0.2.%d", len(containers)+1))
			for _, s := range all {
				if s.Kind == "Service" && selects(s.Spec.Selector, o.Spec.Template.Metadata.Labels) {
					c.names = append(c.names, s.Metadata.Name)
				}
			}
			containers = append(containers, c)
		}
	}
	return containers
}

func selects(selector map[string]any, labels map[string]string) bool {
	for name, value := range selector {
		if labels[name] != value {
			return false
		}
	}
	return len(selector) > 0
}

// container returns the first container of o's pod template, for a pod with the given name and
// address.
func (o object) container(name, addr string) container {
	spec := o.Spec.Template.Spec
	first := spec.Containers[0]
	c := container{name: name, addr: addr, ports: map[string]int{}, probes: []string{first.Liveness.HTTPGet.Path, first.Readiness.HTTPGet.Path}}
	c.grace = time.Duration(spec.Grace-first.Lifecycle.PreStop.Sleep.Seconds) * time.Second
	fields := map[string]string{"metadata.name": name, "metadata.namespace": "default", "status.podIP": addr}
	var expand []string
	for _, e := range first.Env {
		value := strings.NewReplacer(expand...).Replace(e.Value) + fields[e.ValueFrom.FieldRef.FieldPath]
		c.env, expand = append(c.env, e.Name+"="+value), append(expand, "$("+e.Name+")", value)
	}
	for _, arg := range first.Args {
		c.args = append(c.args, strings.NewReplacer(expand...).Replace(arg))
	}
	for _, p := range first.Ports {
		c.ports[p.Name] = p.Port
	}
	for _, from := range first.EnvFrom {
		c.envFrom = append(c.envFrom, from.SecretRef.Name)
	}
	for _, m := range first.Mounts {
		if m.Path != "/tmp" {
			c.mounts = append(c.mounts, spec.mounts(m.Name, m.Path)...)
		}
	}
	return c
}

// mounts returns the mounts that result from mounting the named volume at path.
func (spec podSpec) mounts(volume, path string) (all []mount) {
	for _, v := range spec.Volumes {
		if v.Name != volume {
			continue
		}
		const defaultMode = 0o644
		if s := v.Secret; s.Name != "" {
			return []mount{{path: path, source: s.Name, files: s.Items.files(), mode: cmp.Or(s.Mode, defaultMode), optional: s.Optional}}
		}
		for _, source := range v.Projected.Sources {
			all = append(all, mount{path: path, source: source.Secret.Name, files: source.Secret.Items.files(), mode: cmp.Or(v.Projected.Mode, defaultMode)})
		}
		return all
	}
	return []mount{{path: path}} // not among the pod's volumes, so it is a persistent volume claim
}
