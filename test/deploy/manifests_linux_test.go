package deploy

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/ringmod/ringmod/node/archive/archivetest"
)

// The test starts the pods of each manifest with the Secrets that they need, creating the members'
// certificates as docs/deploy/kubernetes.md describes. Both the pods and a developer's build
// connect through Service names.
func TestKubernetesManifestsFormAWorkingCluster(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../deploy/kubernetes/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			all := readManifest(t, file)
			d := newDeployment(t, all.containers())
			d.makeSecrets(all)
			d.run()
			for _, c := range d.containers {
				if c.args[0] == "gateway" {
					d.runOn("berlin developer", "go env -w GOPROXY=http://"+c.names[0]+":8080")
					d.build("berlin", "first")
				}
			}
			d.wantFetches("first", 1)
		})
	}
}

// fakeKubectl defines a kubectl shell function that writes each Secret to a directory, with one
// file per key.
const fakeKubectl = `install -D "$PROGRAM" bin/ringmod; PATH=bin:$PATH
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
func (d *deployment) makeSecrets(all manifest) {
	d.t.Helper()
	script := fakeKubectl
	for _, line := range regexp.MustCompile(`(?m)^(ringmod certs .* --operator me|secret.*)$`).FindAllString(d.page, -1) {
		script += line + "\n"
	}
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

// manifest is a file in deploy/kubernetes.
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
	Grace      int `yaml:"terminationGracePeriodSeconds"`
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
			Name string `yaml:"secretName"`
		}
		Projected struct {
			Sources []struct {
				Secret struct {
					Name  string
					Items []struct{ Key, Path string }
				}
			}
		}
	}
}

type probe struct {
	HTTPGet struct{ Path, Port string } `yaml:"httpGet"`
}

func readManifest(t *testing.T, file string) (all manifest) {
	t.Helper()
	for d := yaml.NewDecoder(strings.NewReader(readText(t, file))); ; {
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
	fields := map[string]string{"metadata.name": name, "status.podIP": addr}
	var expand []string
	for _, e := range first.Env {
		value := e.Value + fields[e.ValueFrom.FieldRef.FieldPath]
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
		if v.Secret.Name != "" {
			return []mount{{path: path, source: v.Secret.Name}}
		}
		for _, source := range v.Projected.Sources {
			m := mount{path: path, source: source.Secret.Name}
			for _, item := range source.Secret.Items {
				m.files = append(m.files, [2]string{item.Key, item.Path})
			}
			all = append(all, m)
		}
		return all
	}
	return []mount{{path: path}} // not among the pod's volumes, so it is a persistent volume claim
}
