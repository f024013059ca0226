package compat

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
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

// removedField matches the --json fields that the latest release printed with their zero value, and that its manual does not show.
var removedField = regexp.MustCompile(`\.(next_spec|spec_epoch|caught_up_spec_hash|checked_age|held\.more)$`)

// Scripts and dashboards rely on --json fields, metrics and labels. The current binary must produce
// every one that the latest release produces in the same scenario.
func TestReleasedJSONFieldsAndMetricsStillExist(t *testing.T) {
	t.Parallel()
	program := released(t)
	oldFields, oldMetrics := runScenario(t, program)
	maps.DeleteFunc(oldFields, func(field string, _ bool) bool { return removedField.MatchString(field) })
	fields, metrics := runScenario(t, harness.Binary(t))
	if len(fields.missing(oldFields))+len(metrics.missing(oldMetrics)) > 0 { // some fields and metrics appear only with the right timing, so try again
		more, moreMetrics := runScenario(t, harness.Binary(t))
		maps.Copy(fields, more)
		maps.Copy(metrics, moreMetrics)
	}
	wantAll(t, "fields of --json", fields, oldFields)
	wantAll(t, "metrics", metrics, oldMetrics)
}

// runScenario starts a cluster that runs the given binary, requests modules, and runs each command
// that supports --json. It returns the JSON fields that were printed and the metrics of the members
// still running.
func runScenario(t *testing.T, program string) (fields, metrics names) {
	t.Helper()
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/a", Version: "v1.0.0", Pad: 100 << 10}, upstreamtest.Module{Path: "example.com/b", Version: "v1.0.0"})
	c := harness.NewCluster(t, "--upstream", fake.URL, "--private", published, "--sumdb", fake.SumdbKey(), "--log-level", "error")
	vulndb := vulndbtest.FileURL(vulndbtest.Dir(t, vulndbtest.Record{ID: "GO-1", Module: "example.com/a"}))
	flags := []string{"--archive", "file://" + t.TempDir(), "--private-upstream", fake.URL, "--vulndb", vulndb}
	help := helpOf(t, program)
	n1 := c.StartNode(harness.Spec{Name: "n1", Program: program, Flags: flags})
	c.StartNode(harness.Spec{Name: "n2", Program: program, Flags: flags})
	c.StartNode(harness.Spec{Name: "n3", Program: program, Flags: flags})
	gateway := c.StartGateway(harness.Spec{Name: "g1", Program: program})
	c.WaitConverged()
	for range 2 {
		for _, name := range []string{"a/@v/v1.0.0.zip", "a/@v/v1.0.0.mod", "a/@v/v1.0.0.info", "a/@v/list", "a/@latest", "b/@v/v1.0.0.zip", "none/@v/list"} {
			_, _ = get(t, gateway, "example.com/"+name)
		}
	}
	// The gateway sends download records in the background. Until they arrive, "ringmod uses" and
	// "ringmod vuln" print no rows.
	systest.EventuallyWithin(t, waitLimit, "the download to be recorded", func() bool {
		_, out, _ := harness.RunProgram(t, program, nil, "uses", "--json", "--addr", n1.GRPC, "example.com/a")
		found, _ := fieldsOf("uses", out)
		return found["uses --json: .readers[].reader"]
	})
	fields = names{}
	bundle, backup := filepath.Join(t.TempDir(), "bundle.tar"), filepath.Join(t.TempDir(), "backup")
	for _, command := range slices.SortedFunc(maps.Keys(help), byRunOrder) {
		if _, prints := help[command]["json"]; !prints {
			continue
		}
		args, known := arguments[command]
		addrFlags := []string{"--addr", n1.GRPC}
		switch {
		case !known:
			t.Errorf("%s prints JSON, and the test does not know its arguments", command)
		case command == "export":
			args = []string{"--output", bundle, "example.com/a@v1.0.0"}
		case command == "backup", command == "restore":
			args = []string{backup}
		case command == "import":
			args = []string{bundle}
		case command == "publish":
			args = []string{publishable(t), published + "@v1.0.0"}
		case command == "rules":
			addrFlags = []string{"--gateway", gateway.URL()}
			args = []string{"check", "--rules", denyingRules(t), "example.com/a@v1.0.0"}
		case command == "forget":
			c.Member("n3").Kill()
		}
		_, out, text := harness.RunProgram(t, program, nil, slices.Concat([]string{command, "--json"}, addrFlags, args)...)
		found, err := fieldsOf(command, out)
		if err != nil || len(found) == 0 {
			t.Errorf("%s --json printed no JSON: %v, %q, %s", command, err, out, text)
		}
		maps.Copy(fields, found)
		if command == "drain" { // the drained node exits soon
			if err := c.Member(args[0]).Wait(); err != nil {
				t.Errorf("the drained node exited with %v", err)
			}
		}
	}
	metrics = names{}
	systest.EventuallyWithin(t, waitLimit, "the loss of two nodes to appear in the metrics", func() bool {
		for _, p := range c.Running() {
			resp, err := systest.Fetch(t, "http://"+p.Admin+"/metrics")
			if err != nil {
				t.Fatal(err)
			}
			maps.Copy(metrics, metricsOf(resp.Body))
		}
		return metrics["ringmod_health_info{fix,reason}"]
	})
	return fields, metrics
}

// byRunOrder sorts commands so that export precedes import and destructive commands come last.
func byRunOrder(a, b string) int {
	order := []string{"export", "import", "purge", "drain", "forget"}
	if d := slices.Index(order, a) - slices.Index(order, b); d != 0 {
		return d
	}
	return strings.Compare(a, b)
}

// fieldsOf returns the paths of all fields in a command's JSON output.
func fieldsOf(command, text string) (names, error) {
	fields := names{}
	var collect func(path string, value any)
	collect = func(path string, value any) {
		switch value := value.(type) {
		case map[string]any:
			for key, inner := range value {
				fields[path+"."+key] = true
				collect(path+"."+key, inner)
			}
		case []any:
			for _, inner := range value {
				collect(path+"[]", inner)
			}
		}
	}
	for values := json.NewDecoder(strings.NewReader(text)); ; {
		var value any
		if err := values.Decode(&value); errors.Is(err, io.EOF) {
			return fields, nil
		} else if err != nil {
			return nil, err
		}
		collect(command+" --json: ", value)
	}
}

var (
	series = regexp.MustCompile(`(?m)^(ringmod_\w+)(?:\{(.*)\})? \S+$`)
	label  = regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
)

// metricsOf parses a page in the Prometheus text format and returns the names of its ringmod
// metrics, each with its sorted label names.
func metricsOf(page string) names {
	metrics := names{}
	for _, s := range series.FindAllStringSubmatch(page, -1) {
		var labels []string
		for _, l := range label.FindAllStringSubmatch(s[2], -1) {
			labels = append(labels, l[1])
		}
		slices.Sort(labels)
		metrics[fmt.Sprintf("%s{%s}", s[1], strings.Join(labels, ","))] = true
	}
	return metrics
}

// get requests a target from p and returns the status and body.
func get(t *testing.T, p *harness.Process, name string) (status int, body string) {
	t.Helper()
	client := *p.Client()
	client.Timeout = time.Minute
	resp, err := client.Get(p.URL() + "/" + name)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return resp.StatusCode, string(data)
}

// wantBody checks that p responds to a request for the named target with status 200 and the given
// body.
func wantBody(t *testing.T, p *harness.Process, name, want string) {
	t.Helper()
	if status, body := get(t, p, name); status != http.StatusOK || body != want {
		t.Errorf("%s: status %d, %d bytes (%.200q), want the %d that the release has stored", name, status, len(body), body, len(want))
	}
}

func TestCompatHelpersExtractJSONFieldsAndMetricLabels(t *testing.T) {
	t.Parallel()
	fields, err := fieldsOf("status", `{"nodes":[{"id":"n1"},{"up":true}],"well":null} {"more":1}`)
	want := names{"status --json: .nodes": true, "status --json: .nodes[].id": true, "status --json: .nodes[].up": true, "status --json: .well": true, "status --json: .more": true}
	if err != nil || !maps.Equal(fields, want) {
		t.Errorf("fields %v, %v, want %v", fields, err, want)
	}
	metrics := metricsOf("# HELP ringmod_a x\nringmod_a 1\nringmod_b{z=\"1\",a=\"x\\\"} y=\"} 2e+06\ngo_x 1\n")
	if want := (names{"ringmod_a{}": true, "ringmod_b{a,z}": true}); !maps.Equal(metrics, want) {
		t.Errorf("metrics %v, want %v", metrics, want)
	}
}

func denyingRules(t *testing.T) string {
	t.Helper()
	return writeFile(t, "rules:\n  - modules: example.com/a\n    deny: Unmaintained.\n")
}
