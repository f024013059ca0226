package harness

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/internal/poll"
)

// Prometheus is a real Prometheus server. If started by [Cluster.StartPrometheus], it scrapes every
// member at a short interval and sets the instance label to the member's name.
type Prometheus struct {
	URL string // base URL, reachable from the host on which Prometheus runs

	t       testing.TB
	cluster *Cluster // nil if started by Machine.StartPrometheus
	targets string   // path of the target list, which Prometheus reloads when it changes
	client  http.Client
}

// Sample is one element of a query result.
type Sample struct {
	Labels map[string]string `json:"metric"`
	Value  [2]any            `json:"value"` // timestamp, and the value as a string
}

func prometheusConfig() string {
	interval := "500ms"
	if raceEnabled() {
		interval = "3s" // the interval is also the timeout of a scrape
	}
	return `
global: {scrape_interval: ` + interval + `, evaluation_interval: 500ms}
rule_files: [rules.yml]
scrape_configs:
  - job_name: ringmod
    file_sd_configs: [{files: [targets.json]}]
`
}

// NeedPrometheus returns the path of the prometheus binary. If it is not installed, the test is
// skipped, or fails in CI.
func NeedPrometheus(t testing.TB) string {
	t.Helper()
	program, err := exec.LookPath("prometheus")
	if err != nil && os.Getenv("CI") != "true" {
		t.Skipf("%v: make test-system installs it", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return program
}

// StartPrometheus starts a Prometheus that scrapes the cluster and evaluates the given alert rules.
// The server runs on host, or on loopback if host is nil. If Prometheus is not installed, the test
// is skipped, or fails in CI.
func (c *Cluster) StartPrometheus(host Host, rules string) *Prometheus {
	c.t.Helper()
	program := NeedPrometheus(c.t)
	dir, ip := c.t.TempDir(), "127.0.0.1"
	m := &Prometheus{t: c.t, cluster: c, targets: filepath.Join(dir, "targets.json")}
	if host != nil {
		ip = host.IP().String()
		m.client.Transport = &http.Transport{DialContext: host.Dial}
	}
	m.Scrape()
	for name, text := range map[string]string{"prometheus.yml": prometheusConfig(), "rules.yml": rules} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			c.t.Fatal(err)
		}
	}
	m.URL = "http://" + startAndWaitForAddr(c.t, host, exec.Command(program, "--config.file", filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", ip+":0"))
	c.t.Cleanup(m.client.CloseIdleConnections)
	return m
}

// startAndWaitForAddr starts the Prometheus command cmd and returns the listen address from its
// log. The process is killed when the test ends.
func startAndWaitForAddr(t testing.TB, host Host, cmd *exec.Cmd) string {
	t.Helper()
	log, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := startCommand(cmd, host); err != nil {
		t.Fatal(err)
	}
	address, ended := make(chan string, 1), make(chan struct{})
	go func() {
		defer close(ended)
		var text strings.Builder
		for lines := bufio.NewScanner(log); lines.Scan(); {
			text.WriteString(lines.Text() + "\n")
			if _, addr, found := strings.Cut(lines.Text(), `msg="Listening on" address=`); found {
				address <- addr
			}
		}
		_ = cmd.Wait()
		if len(address) == 0 {
			address <- "\n" + text.String()
		}
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-ended
	})
	addr := <-address
	if strings.HasPrefix(addr, "\n") {
		t.Fatalf("%s ended:%s", cmd.Path, addr)
	}
	return addr
}

// Scrape updates the scrape targets to the members' current admin addresses. Members that have
// exited remain targets.
func (m *Prometheus) Scrape() {
	m.t.Helper()
	type group struct {
		Targets []string          `json:"targets"`
		Labels  map[string]string `json:"labels"`
	}
	var all []group
	m.cluster.mu.Lock()
	for _, name := range m.cluster.order {
		all = append(all, group{[]string{m.cluster.members[name].process.Admin}, map[string]string{"instance": name}})
	}
	m.cluster.mu.Unlock()
	text, err := json.Marshal(all)
	if err == nil {
		err = os.WriteFile(m.targets+".new", text, 0o644)
	}
	if err == nil {
		err = os.Rename(m.targets+".new", m.targets)
	}
	if err != nil {
		m.t.Fatal(err)
	}
}

// Query evaluates expr as an instant query.
func (m *Prometheus) Query(expr string) ([]Sample, error) {
	var data struct {
		Result []Sample `json:"result"`
	}
	err := m.get("query?query="+url.QueryEscape(expr), &data)
	return data.Result, err
}

// Alert is a pending or firing alert.
type Alert struct {
	Labels      map[string]string `json:"labels"`
	Annotations map[string]string `json:"annotations"`
	State       string            `json:"state"`
}

// Alerts returns the pending and firing alerts.
func (m *Prometheus) Alerts() ([]Alert, error) {
	var data struct {
		Alerts []Alert `json:"alerts"`
	}
	err := m.get("alerts", &data)
	return data.Alerts, err
}

func (m *Prometheus) get(path string, data any) error {
	ctx, cancel := context.WithTimeout(m.t.Context(), startTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, m.URL+"/api/v1/"+path, nil)
	if err != nil {
		return err
	}
	resp, err := m.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	result := struct {
		Data  any    `json:"data"`
		Error string `json:"error"`
	}{Data: data}
	body, err := io.ReadAll(resp.Body)
	if err == nil {
		err = json.Unmarshal(body, &result)
	}
	if err == nil && result.Error != "" {
		err = errors.New(result.Error)
	}
	if err != nil {
		return fmt.Errorf("%s: %s: %w", path, resp.Status, err)
	}
	return nil
}

// Eventually polls check until it returns nil. It fails the test if that takes more than one
// minute.
func (m *Prometheus) Eventually(what string, check func() error) {
	m.t.Helper()
	poll.Until(m.t, convergenceTimeout, what, check)
}
