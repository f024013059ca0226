package deploy

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/ringmod/ringmod/test/harness"
)

// composeService holds the relevant fields of a service in deploy/compose.yaml.
type composeService struct {
	Command     []string
	Environment map[string]string
	Volumes     []string      // each in the form SOURCE:PATH
	Ports       []string      // each in the form HOST_ADDRESS:HOST_PORT:CONTAINER_PORT
	Grace       time.Duration `yaml:"stop_grace_period"`
}

// The test runs the services of deploy/compose.yaml on simulated machines, builds through the
// gateway, and checks that Prometheus scrapes every member.
func TestComposeServicesFormAWorkingCluster(t *testing.T) {
	t.Parallel()
	harness.NeedPrometheus(t)
	var file struct{ Services map[string]composeService }
	if err := yaml.Unmarshal([]byte(readText(t, "../../deploy/compose.yaml")), &file); err != nil {
		t.Fatal(err)
	}
	var containers []container
	for _, name := range slices.Sorted(maps.Keys(file.Services)) {
		if s := file.Services[name]; s.Command != nil {
			containers = append(containers, s.container(name, fmt.Sprintf("192.0.2.%d", len(containers)+1)))
		}
	}
	d := newDeployment(t, containers)
	d.run()
	_, port, _ := strings.Cut(file.Services["gateway"].Ports[0], "127.0.0.1:8080:")
	d.runOn("berlin developer", "go env -w GOPROXY=http://gateway:"+port)
	d.build("berlin", "first")
	d.wantFetches("first", 1)
	// This is the equivalent of 'docker compose exec n1 ringmod status'.
	d.runOn("n1 node", "RINGMOD_ADDR="+file.Services["n1"].Environment["RINGMOD_ADDR"]+" ringmod status")

	from, to, _ := strings.Cut(strings.TrimSuffix(file.Services["prometheus"].Volumes[0], ":ro"), ":")
	dir, err := filepath.Abs(filepath.Join("../../deploy", from))
	if err != nil {
		t.Fatal(err)
	}
	d.runOn("berlin developer", "mkdir -p "+to+"\ncp "+dir+"/* "+to)
	p := d.machines["berlin developer"].StartPrometheus()
	p.Eventually("all members to be scraped", func() error {
		up, err := p.Query(`up{job="ringmod"} == 1`)
		if err == nil && len(up) != len(containers) {
			err = fmt.Errorf("%d of %d are up", len(up), len(containers))
		}
		return err
	})
}

func (s composeService) container(name, addr string) container {
	c := container{name: name, addr: addr, args: s.Command, probes: []string{"/healthz", "/readyz"}, grace: s.Grace, ports: map[string]int{"admin": 8081, "http": 8080}}
	if c.args[0] == "node" {
		c.ports = map[string]int{"admin": 8081, "grpc": 8082, "gossip": 8083}
	}
	for variable, value := range s.Environment {
		c.env = append(c.env, variable+"="+strings.ReplaceAll(value, "${GOPROXY:-}", "https://mirror.example.com"))
	}
	for _, volume := range s.Volumes {
		_, path, _ := strings.Cut(volume, ":")
		c.mounts = append(c.mounts, mount{path: path})
	}
	return c
}
