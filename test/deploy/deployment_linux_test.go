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

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/test/harness"
)

// container describes a ringmod process that a file in deploy/ defines.
type container struct {
	name    string // also its host name
	addr    string
	names   []string // additional host names that resolve to addr
	args    []string
	env     []string
	envFrom []string       // Secrets whose keys become environment variables
	mounts  []mount        // paths must be under /etc or /var/lib, which are private to each machine
	ports   map[string]int // by name
	probes  []string       // URL paths of the health probes, on the admin port
	grace   time.Duration  // time between SIGTERM and SIGKILL
}

// mount is a directory that contains the files of the Kubernetes Secret named source. If source is
// "", the directory is empty and writable.
type mount struct {
	path, source string
	files        [][2]string // pairs of source and destination names; if nil, all files
	mode         int
	optional     bool // the directory is empty if the Secret does not exist
}

// machine returns the container's key in guide.machines.
func (c container) machine() string { return c.name + " " + c.args[0] }

// deployment runs the containers of a file in deploy/, each at its own address.
type deployment struct {
	*guide

	containers []container
	sources    string // directory with a subdirectory for each Secret
	adminFlags string // the operator's credentials
}

// newDeployment creates a machine for each container and adds their names to every /etc/hosts.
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

// run starts all containers and waits until their probes succeed and every node reports a healthy,
// complete cluster.
func (d *deployment) run() {
	d.t.Helper()
	for _, c := range d.containers {
		if c.grace < daemon.StopTime {
			d.t.Errorf("%s is killed %v after SIGTERM, want %v or more", c.name, c.grace, daemon.StopTime)
		}
		d.runOn(c.machine(), `install "$PROGRAM" /usr/local/bin/ringmod`+"\n"+d.install(c))
		// Without --upstream, ringmod uses the go command's GOPROXY. Set it so that no external
		// host is contacted.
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

// install returns a script that creates the container's mounts.
func (d *deployment) install(c container) (script string) {
	for _, m := range c.mounts {
		script += "install -d -o 65534 -g 65534 " + m.path + "\n"
		if _, err := os.Stat(filepath.Join(d.sources, m.source)); err != nil && m.optional {
			continue
		}
		if m.source != "" && m.files == nil {
			m.files = [][2]string{{"*", ""}}
		}
		for _, f := range m.files {
			script += fmt.Sprintf("install -g 65534 -m %o %s/%s/%s %s/%s\n", m.mode, d.sources, m.source, f[0], m.path, f[1])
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

// checkPorts checks that p listens on exactly the ports that c declares.
func (d *deployment) checkPorts(c container, p *harness.Process) {
	d.t.Helper()
	for name, addr := range map[string]string{"http": p.HTTP, "grpc": p.GRPC, "gossip": p.Gossip, "admin": p.Admin} {
		if want := fmt.Sprintf(":%d", c.ports[name]); addr != "" && !strings.HasSuffix(addr, want) || addr == "" && want != ":0" {
			d.t.Errorf("%s listens on %q for %s, and its port is %s", c.name, addr, name, want)
		}
	}
}

// probe sends an HTTP probe to a container, like a kubelet.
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

// checkStatus runs "ringmod status" against a node. It returns an error unless the output reports
// the cluster as ok and lists every node.
func (d *deployment) checkStatus(c container) error {
	command := fmt.Sprintf("ringmod status --addr %s:%d %s", c.addr, c.ports["grpc"], d.adminFlags)
	for _, variable := range c.env {
		if strings.HasPrefix(variable, "RINGMOD_CLUSTER_KEY_FILE=") {
			command = variable + " " + command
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

// writeSecret writes one file of the Secret named source.
func (d *deployment) writeSecret(source, name, text string) {
	d.t.Helper()
	file := filepath.Join(d.sources, source, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o600)); err != nil {
		d.t.Fatal(err)
	}
}
