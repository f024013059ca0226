package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	"github.com/ringmod/ringmod/internal/testing/golden"
)

func TestGeneratedSectionsOfTheManualAreCurrent(t *testing.T) {
	t.Parallel()
	for _, section := range []struct{ page, name, text string }{
		{"docs/reference/configuration.md", "settings", settingsTable()},
		{"docs/reference/cli.md", "commands", commandReference()},
		{"docs/reference/metrics.md", "metrics", metricTable(t)},
		{"docs/reference/health-codes.md", "health", healthTable()},
		{"docs/operate/monitoring.md", "alerts", alertTable(t)},
	} {
		golden.CheckSection(t, filepath.Join(repository, section.page), section.name, section.text)
	}
}

// healthTable lists each health code with an example of the output of 'ringmod status'.
func healthTable() string {
	var b strings.Builder
	for _, state := range healthtest.States() {
		for _, r := range health.Judge(state.Status, healthtest.Now).GetReasons() {
			verdict := strings.ToLower(strings.TrimPrefix(r.GetVerdict().String(), "HEALTH_VERDICT_"))
			fmt.Fprintf(&b, "\n### %s\n\n`%s`: %s %s\n\n**Action:** %s\n", r.GetCode(), verdict, r.GetText(), r.GetEffect(), r.GetCure())
		}
	}
	return strings.TrimPrefix(b.String(), "\n")
}

// alertTable lists the alert rules, each linked to its runbook.
func alertTable(t *testing.T) string {
	t.Helper()
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert               string
				Labels, Annotations map[string]string
			}
		}
	}
	if err := yaml.Unmarshal([]byte(readDeployFile(t, "prometheus/alerts.yml")), &file); err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	b.WriteString("| Alert | Severity | Cause | Action |\n|---|---|---|---|\n")
	for _, group := range file.Groups {
		for _, r := range group.Rules {
			if r.Alert == "" { // a recording rule
				continue
			}
			runbook := "../" + strings.TrimPrefix(r.Annotations["runbook"], "docs/")
			cure := r.Annotations["cure"]
			if _, general, isTemplate := strings.Cut(cure, "{{ end }}"); isTemplate {
				cure = "The alert names the fix for its health code. " + general
			}
			fmt.Fprintf(&b, "| [%s](%s) | %s | %s | %s |\n", r.Alert, runbook, r.Labels["severity"], r.Annotations["cause"], cure)
		}
	}
	return b.String()
}

// metricTable returns a Markdown table of the metrics that are defined in the Go source files. Some
// files build metric names from a common prefix: "ringmod_x_" + name.
func metricTable(t *testing.T) string {
	t.Helper()
	var rows []string
	common := regexp.MustCompile(`"(ringmod_[a-z_]*)" ?\+ ?name`)
	metric := regexp.MustCompile(`"([a-z0-9_]+)",\s+(?:Help:\s+)?"([A-Z0-9][^"]+\.)"`)
	goFiles(t, ".go", func(_, text string) {
		if !strings.Contains(text, `client_golang/prometheus"`) && !strings.Contains(text, `internal/telemetry/promutil"`) || strings.Contains(text, "\t\"testing\"\n") {
			return
		}
		prefix := ""
		if m := common.FindStringSubmatch(text); m != nil {
			prefix = m[1]
		}
		for _, m := range metric.FindAllStringSubmatch(text, -1) {
			name := m[1]
			if !strings.HasPrefix(name, "ringmod_") {
				name = prefix + name
			}
			rows = append(rows, "| `"+name+"` | "+m[2]+" |\n")
		}
	})
	slices.Sort(rows)
	return "| Metric | Description |\n|---|---|\n" + strings.Join(slices.Compact(rows), "")
}

func TestMetricTableIncludesEveryRingmodMetricThatAServerExports(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	ready, stdout := io.Pipe()
	done := make(chan int)
	go func() {
		status := run(ctx, []string{
			"serve", "--http-addr", "127.0.0.1:0", "--grpc-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0",
			"--data-dir", t.TempDir(), "--offline", "--sumdb", "off",
		}, stdout, io.Discard)
		stdout.Close()
		done <- status
	}()
	defer func() {
		stop()
		if status := <-done; status != 0 {
			t.Errorf("exit status %d, want 0", status)
		}
	}()
	line, _ := bufio.NewReader(ready).ReadString('\n')
	_, addr, _ := strings.Cut(strings.TrimSpace(line), "admin=")
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/metrics", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	table, found := metricTable(t), regexp.MustCompile(`(?m)^# HELP (ringmod_\S+) (.*)$`).FindAllSubmatch(text, -1)
	for _, m := range found {
		if row := "| `" + string(m[1]) + "` | " + string(m[2]) + " |\n"; !strings.Contains(table, row) {
			t.Errorf("the table lacks %s", row)
		}
	}
	if len(found) < 20 {
		t.Errorf("/metrics has only %d ringmod metrics: %s", len(found), text)
	}
}
