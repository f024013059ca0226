package deploy

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/daemon"
	"github.com/ringmod/ringmod/test/harness"
)

// container is a ringmod as a file of deploy/ starts it.
type container struct {
	name    string // also of its machine
	addr    string
	names   []string // more of them that lead to it
	args    []string
	env     []string
	envFrom []string       // sources whose files are variables
	mounts  []mount        // below /etc and /var/lib
	ports   map[string]int // by name
	probes  []string       // paths at the port admin
	grace   time.Duration  // from SIGTERM to SIGKILL
}

// mount is a folder with files of a source, or one to write to where it has none.
type mount struct {
	path, source string
	files        [][2]string // names in the source and here; nil: all of them
}

// machine returns the name of the machine of a container.
func (c container) machine() string { return c.name + " " + c.args[0] }

// deployment is what a file of deploy/ starts, each process at an address of its own.
type deployment struct {
	*guide

	containers []container
	sources    string // a folder with a folder for each source
}

// newDeployment makes the machines, and has names lead to them.
func newDeployment(t *testing.T, containers []container) *deployment {
	t.Helper()
	var members []member
	hosts := "cat >>/etc/hosts <<END\n"
	for _, c := range containers {
		members = append(members, member{c.args[0], c.name, "", c.addr})
		hosts += c.addr + " " + c.name + " " + strings.Join(c.names, " ") + "\n"
	}
	d := &deployment{guide: newGuide(t, "deploy/kubernetes.md", members), containers: containers}
	d.sources = filepath.Join(d.machines["berlin developer"].Dir, "sources")
	for name := range d.machines {
		d.runOn(name, hosts+"END\n")
	}
	return d
}

// run starts all containers and waits until each knows all nodes, and all is well.
func (d *deployment) run() {
	d.t.Helper()
	for _, c := range d.containers {
		if c.grace < daemon.StopTime {
			d.t.Errorf("%s is killed %v after SIGTERM, want %v or more", c.name, c.grace, daemon.StopTime)
		}
		d.runOn(c.machine(), `install "$PROGRAM" /usr/local/bin/ringmod`+"\n"+d.install(c))
		// What has no --upstream asks its go command, which is to name the one of the test and no host outside.
		env := slices.Concat([]string{"GOPROXY=https://mirror.example.com"}, c.env, d.variables(c))
		p := d.machines[c.machine()].StartContainer(env, c.args...)
		d.checkPorts(c, p)
	}
	for _, c := range d.containers {
		for _, path := range c.probes {
			d.eventually(c.name+path, func() error { return d.probe(c, path) })
		}
		if c.args[0] == "node" {
			d.eventually(c.name+" to see all nodes", func() error { return d.checkStatus(c) })
		}
	}
}

// install returns the commands that make the folders of a container.
func (d *deployment) install(c container) (script string) {
	for _, m := range c.mounts {
		script += "install -d -o 65534 -g 65534 " + m.path + "\n"
		if m.source != "" && m.files == nil {
			m.files = [][2]string{{"*", ""}}
		}
		for _, f := range m.files {
			script += fmt.Sprintf("install -g 65534 -m 440 %s/%s/%s %s/%s\n", d.sources, m.source, f[0], m.path, f[1])
		}
	}
	return script
}

func (d *deployment) variables(c container) (env []string) {
	d.t.Helper()
	for _, source := range c.envFrom {
		files, _ := filepath.Glob(filepath.Join(d.sources, source, "*"))
		for _, file := range files {
			env = append(env, filepath.Base(file)+"="+readText(d.t, file))
		}
	}
	return env
}

// listens compares the ports of a container with those that its process has open to others.
func (d *deployment) checkPorts(c container, p *harness.Process) {
	d.t.Helper()
	for name, addr := range map[string]string{"http": p.HTTP, "grpc": p.GRPC, "gossip": p.Gossip, "admin": p.Admin} {
		if want := fmt.Sprintf(":%d", c.ports[name]); addr != "" && !strings.HasSuffix(addr, want) || addr == "" && want != ":0" {
			d.t.Errorf("%s listens on %q for %s, and its port is %s", c.name, addr, name, want)
		}
	}
}

// probe asks a container as a kubelet does.
func (d *deployment) probe(c container, path string) error {
	client := http.Client{Transport: &http.Transport{DialContext: d.machines[c.machine()].Dial, DisableKeepAlives: true}}
	req, err := http.NewRequestWithContext(d.t.Context(), http.MethodGet, fmt.Sprintf("http://%s:%d%s", c.addr, c.ports["admin"], path), nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	return nil
}

// knowsAll asks a node by its own certificate.
func (d *deployment) checkStatus(c container) error {
	command := fmt.Sprintf("ringmod status --addr %s:%d", c.addr, c.ports["grpc"])
	for _, arg := range c.args {
		if strings.HasPrefix(arg, "--peer-") {
			command += " " + arg
		}
	}
	out, err := d.machines[c.machine()].Run(command)
	if err == nil && !strings.Contains(out, "\nok ") {
		err = errors.New("status is not ok")
	}
	for _, other := range d.containers {
		if other.args[0] == "node" && !strings.Contains(out, other.name+" ") {
			err = errors.Join(err, errors.New("status does not list "+other.name))
		}
	}
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// makeSource writes a file of a source.
func (d *deployment) writeSecret(source, name, text string) {
	d.t.Helper()
	file := filepath.Join(d.sources, source, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o600)); err != nil {
		d.t.Fatal(err)
	}
}
