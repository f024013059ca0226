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
	User        string // in the form UID:GID
	Entrypoint  []string
	Command     []string
	Restart     string
	DependsOn   map[string]struct{ Condition string } `yaml:"depends_on"`
	Environment map[string]string
	Volumes     []string      // each in the form SOURCE:PATH or SOURCE:PATH:ro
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
		if s := file.Services[name]; s.Restart != "" {
			if s.DependsOn["init"].Condition != "service_completed_successfully" {
				t.Errorf("%s does not wait for its key", name)
			}
			containers = append(containers, s.container(name, fmt.Sprintf("192.0.2.%d", len(containers)+1)))
		}
	}
	d := newDeployment(t, containers)
	volumes := t.TempDir()
	d.runOnce(file.Services["init"], volumes)
	for _, c := range containers {
		d.copyKeyVolumes(c, file.Services[c.name], volumes)
	}
	d.run()
	_, port, _ := strings.Cut(file.Services["gateway"].Ports[0], "127.0.0.1:8080:")
	d.runOn("berlin developer", "go env -w GOPROXY=http://gateway:"+port)
	d.build("berlin", "first")
	d.wantFetches("first", 1)
	// This is the equivalent of 'docker compose exec n1 ringmod status'.
	d.runOn("n1 node", shellWords(slices.Concat([]string{"env"}, file.Services["n1"].environ(), []string{"ringmod", "status"})))

	// Every "up" runs init again. If that replaced the keys, the members would reject the operator.
	d.runOnce(file.Services["init"], volumes)
	operator := file.Services["operator"]
	operator.Command = []string{"replicas", "3"}
	d.runOnce(operator, volumes)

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
	c := container{name: name, addr: addr, args: s.Command, env: s.environ(), probes: []string{"/healthz", "/readyz"}, grace: s.Grace, ports: map[string]int{"admin": 8081, "http": 8080}}
	if c.args[0] == "node" {
		c.ports = map[string]int{"admin": 8081, "grpc": 8082, "gossip": 8083}
	}
	for _, volume := range s.Volumes {
		if !strings.HasSuffix(volume, ":ro") {
			c.mounts = append(c.mounts, mount{path: strings.Split(volume, ":")[1]})
		}
	}
	return c
}

func (s composeService) environ() (env []string) {
	for variable, value := range s.Environment {
		env = append(env, variable+"="+strings.ReplaceAll(value, "${GOPROXY:-}", "https://mirror.example.com"))
	}
	return env
}

// runOnce imitates "docker compose run". Each volume is a subdirectory of volumes, and belongs to
// root like a new Docker volume. PATH has only ringmod, because the image has no coreutils.
func (d *deployment) runOnce(s composeService, volumes string) {
	d.t.Helper()
	script := `install "$PROGRAM" /usr/local/bin/ringmod` + "\n"
	for _, volume := range s.Volumes {
		source, path, _ := strings.Cut(volume, ":")
		script += fmt.Sprintf("mkdir -p %[1]s/%[2]s %[3]s; mount --bind %[1]s/%[2]s %[3]s\n", volumes, source, path)
	}
	if s.Entrypoint == nil {
		s.Entrypoint = []string{"ringmod"}
	}
	uid, gid, _ := strings.Cut(s.User, ":")
	run := []string{"setpriv", "--reuid", uid, "--regid", gid, "--clear-groups", "env", "PATH=/usr/local/bin"}
	command := shellWords(slices.Concat(run, s.environ(), s.Entrypoint, s.Command))
	d.runOn("berlin developer", script+strings.ReplaceAll(command, "$$", "$")) // Compose unescapes dollar signs
}

// copyKeyVolumes copies the read-only volumes of s to its machine, with their owners and modes. It
// checks that the service's volumes hold the key for its role and nothing else.
func (d *deployment) copyKeyVolumes(c container, s composeService, volumes string) {
	d.t.Helper()
	var names []string
	for _, volume := range s.Volumes {
		source, path, _ := strings.Cut(volume, ":")
		files, _ := filepath.Glob(filepath.Join(volumes, source, "*"))
		for _, file := range files {
			names = append(names, filepath.Base(file))
		}
		if path, ok := strings.CutSuffix(path, ":ro"); ok {
			d.runOn(c.machine(), fmt.Sprintf("cp -aT %s/%s %s", volumes, source, path))
		}
	}
	if want := []string{c.args[0] + ".key"}; !slices.Equal(names, want) {
		d.t.Errorf("the volumes of %s hold %q, want %q", c.name, names, want)
	}
}

// shellWords quotes args as one shell command.
func shellWords(args []string) (command string) {
	for _, arg := range args {
		command += " '" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
	}
	return command
}
