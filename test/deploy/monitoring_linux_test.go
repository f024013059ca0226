package deploy

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const (
	rulesFile     = "../../deploy/prometheus/alerts.yml"
	dashboardFile = "../../deploy/grafana/ringmod.json"
)

// monitoredCluster is a cluster and the Prometheus that scrapes it.
type monitoredCluster struct {
	*harness.Prometheus

	t        *testing.T
	fake     *upstreamtest.Server
	gateways []*harness.Process
	versions int // number of versions of example.com/used added so far
}

// watch starts a Prometheus for the cluster. It removes the "for" clauses from the alert rules, so
// that alerts fire immediately.
func watch(t *testing.T, c *harness.Cluster, host harness.Host, fake *upstreamtest.Server, gateways ...*harness.Process) *monitoredCluster {
	t.Helper()
	rules := regexp.MustCompile(`(?m)^ +for: .*\n`).ReplaceAllString(readText(t, rulesFile), "")
	rules = strings.Replace(rules, "ringmod_copy_lag_seconds > 900", "ringmod_copy_lag_seconds > 5 and ringmod_copy_lag_seconds{instance='standby'}", 1)
	return &monitoredCluster{Prometheus: c.StartPrometheus(host, rules), t: t, fake: fake, gateways: gateways}
}

// sendTraffic adds a new version to the fake upstream, and requests that version and the previous
// one from each gateway.
func (w *monitoredCluster) sendTraffic() (failed error) {
	w.versions++
	w.fake.Add(upstreamtest.Module{Path: "example.com/used", Version: fmt.Sprintf("v1.0.%d", w.versions)})
	for _, gateway := range w.gateways {
		for _, version := range []int{max(1, w.versions-1), w.versions} {
			for _, kind := range []string{"info", "mod", "zip"} {
				failed = errors.Join(failed, getOK(gateway, fmt.Sprintf("example.com/used/@v/v1.0.%d.%s", version, kind)))
			}
		}
	}
	return failed
}

func getOK(gateway *harness.Process, name string) error {
	resp, err := gateway.Client().Get(gateway.URL() + "/" + name)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", name, resp.Status)
	}
	return nil
}

// awaitData sends traffic until the query expr has results that are not NaN and have all the given
// labels.
func (w *monitoredCluster) awaitData(what, expr string, labels ...string) {
	w.t.Helper()
	w.Eventually(what+" to have data", func() error {
		_ = w.sendTraffic()
		samples, err := w.Query(expr)
		if err == nil && len(samples) == 0 {
			err = errors.New("nothing")
		}
		for _, s := range samples {
			if s.Value[1] == "NaN" {
				err = fmt.Errorf("no number for %v", s.Labels)
			}
			for _, name := range labels {
				if s.Labels[name] == "" {
					err = fmt.Errorf("%v, without %s", s.Labels, name)
				}
			}
		}
		if err != nil {
			return fmt.Errorf("%s yields %w", expr, err)
		}
		return nil
	})
}

func (w *monitoredCluster) awaitNoAlerts(when string) {
	w.t.Helper()
	w.Eventually("no alert "+when, func() error {
		alerts, err := w.Alerts()
		if err == nil && len(alerts) > 0 {
			err = fmt.Errorf("active: %v", alerts)
		}
		return err
	})
}

// fires sends traffic until the named alert fires with the given label value, and returns its summary and cure.
// TestEveryAlertHasATestThatFiresIt searches the source for calls of this method.
func (w *monitoredCluster) fires(name, label, value string) (text string) {
	w.t.Helper()
	w.Eventually(name, func() error {
		_ = w.sendTraffic()
		alerts, err := w.Alerts()
		for _, a := range alerts {
			if a.Labels["alertname"] == name && a.Labels[label] == value && a.State == "firing" {
				text = a.Annotations["summary"] + "\n" + a.Annotations["cure"]
				w.t.Logf("%s: %s", name, text)
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("active: %v", alerts))
	})
	return text
}

// wantMention checks that the text of an alert names something.
func wantMention(t *testing.T, text, want string) {
	t.Helper()
	if !strings.Contains(text, want) {
		t.Errorf("the alert %q lacks %q", text, want)
	}
}

func readText(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// The test evaluates every dashboard expression, and every series that an alert rule reads, on a
// cluster with traffic. A misspelled metric, label or value would return no data. The test then
// restarts each node and checks that all alerts clear.
func TestDashboardAndAlertQueriesReturnData(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	db := vulndbtest.NewServer(t, time.Now(), vulndbtest.Record{ID: "GO-2026-0001", Module: "example.com/unused"})
	c, gateways := systest.StartCluster(t, fake, 3, 2, "--sumdb", fake.SumdbKey(), "--vulndb", db.URL)
	cert, key := systest.Certificate(t)
	c.StartGateway(harness.Spec{Name: "https", Flags: []string{"--tls-cert", cert, "--tls-key", key}})
	for _, name := range []string{"copy1", "copy2"} {
		c.StartNode(harness.Spec{Name: name, Region: "r2", Flags: []string{"--copy", "all", "--vulndb", db.URL}})
	}
	c.WaitConverged()
	w := watch(t, c, nil, fake, gateways...)
	w.Eventually("the database", func() error { return getOK(gateways[0], "-/api/v1/vulns") })
	seriesPattern := regexp.MustCompile(`\b(?:(?:ringmod|process)_[a-z0-9_]+|up\b)(?:\{[^}]*\})?`)
	for _, series := range seriesPattern.FindAllString(readText(t, rulesFile), -1) {
		if series == "ringmod_credentials_rejected" {
			continue // needs credentials; see TestAlertsOfLastingIncidentsNameTheirFix
		}
		if strings.Contains(series, "%") {
			continue // the template of an annotation; the tests that fire its alert check the text
		}
		if slices.Contains(accessSeries, series) {
			continue
		}
		w.awaitData("an alert rule", series)
	}
	for _, panel := range readDashboard(t).Panels {
		for _, target := range panel.Targets {
			for _, series := range seriesPattern.FindAllString(target.expanded(), -1) {
				w.awaitData(panel.Title, series)
			}
			w.awaitData(panel.Title, target.expanded(), target.labels()...)
		}
	}
	for _, name := range []string{"n1", "n2", "n3"} {
		w.awaitNoAlerts("before " + name + " is upgraded")
		c.Member(name).Stop()
		if err := w.sendTraffic(); err != nil {
			t.Errorf("while %s is down: %v", name, err)
		}
		p := c.Restart(name)
		w.Scrape()
		p.WaitReady(systest.Timeout)
	}
	w.awaitNoAlerts("after the upgrade")
}

// The test removes the Kubernetes service discovery settings, because Debian builds Prometheus
// without support for them.
func TestDocumentedPrometheusConfigsAreValid(t *testing.T) {
	t.Parallel()
	harness.NeedPrometheus(t)
	blocks := regexp.MustCompile("(?ms)^```yaml\n(rule_files: .*?)^```$").FindAllStringSubmatch(readText(t, "../../docs/operate/monitoring.md"), -1)
	if len(blocks) == 0 {
		t.Error("the page has no configuration")
	}
	for _, block := range blocks {
		dir := t.TempDir()
		config := regexp.MustCompile(` +kubernetes_sd_configs:\n.*\n`).ReplaceAllString(block[1], "")
		for name, text := range map[string]string{"prometheus.yml": config, "alerts.yml": readText(t, rulesFile)} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if out, err := exec.CommandContext(t.Context(), "promtool", "check", "config", filepath.Join(dir, "prometheus.yml")).CombinedOutput(); err != nil {
			t.Errorf("%v\n%s\n%s", err, out, config)
		}
	}
}

// dashboard holds the relevant fields of a Grafana dashboard.
type dashboard struct {
	Panels []struct {
		Title   string
		Targets []panelTarget
	}
}

type panelTarget struct{ Expr, LegendFormat string }

func readDashboard(t *testing.T) (d dashboard) {
	t.Helper()
	if err := json.Unmarshal([]byte(readText(t, dashboardFile)), &d); err != nil {
		t.Fatal(err)
	}
	return d
}

// expanded returns the expression with Grafana's variables filled in, so that it selects all nodes.
func (p panelTarget) expanded() string {
	return strings.NewReplacer("$__rate_interval", "1m", "$node", ".+").Replace(p.Expr)
}

// labels returns the label names that the legend uses.
func (p panelTarget) labels() (names []string) {
	for _, m := range regexp.MustCompile(`\{\{(.*?)\}\}`).FindAllStringSubmatch(p.LegendFormat, -1) {
		names = append(names, m[1])
	}
	return names
}
