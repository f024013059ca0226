package sim

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"

	"github.com/ringmod/ringmod/test/harness"
)

const alertsFile = "../../deploy/prometheus/alerts.yml"

var alertRules = sync.OnceValues(func() ([]byte, error) { return os.ReadFile(alertsFile) })

// recording has the metrics that the alert rules read, as Prometheus would have scraped them.
type recording struct {
	series map[string]map[int]float64 // by name and labels, then by tick
	ticks  int
}

// scrape records the members' metrics, and returns the health codes that any of them exports.
func (r *recording) scrape(t *testing.T, tick int, members []*machine) (codes []string) {
	t.Helper()
	data, err := alertRules()
	if err != nil {
		t.Fatal(err)
	}
	rules := string(data)
	r.ticks = tick + 1
	for _, m := range members {
		if m.running == nil || m.frozen {
			r.add(tick, "up", m.id, nil, 0)
			continue
		}
		r.add(tick, "up", m.id, nil, 1)
		families, err := m.running.Scraped.Gather()
		if err != nil {
			t.Error(err)
		}
		for _, f := range families {
			if !strings.Contains(rules, f.GetName()) {
				continue
			}
			for _, s := range f.GetMetric() {
				value := s.GetGauge().GetValue() + s.GetCounter().GetValue()
				r.add(tick, f.GetName(), m.id, s.GetLabel(), value)
				if f.GetName() == "ringmod_health" && value == 1 {
					codes = append(codes, s.GetLabel()[0].GetValue())
				}
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(codes)))
}

func (r *recording) add(tick int, name, instance string, labels []*dto.LabelPair, value float64) {
	key := fmt.Sprintf(`%s{job="ringmod",instance=%q`, name, instance)
	for _, l := range labels {
		key += fmt.Sprintf(",%s=%q", l.GetName(), l.GetValue())
	}
	key += "}"
	if r.series == nil {
		r.series = map[string]map[int]float64{}
	}
	if r.series[key] == nil {
		r.series[key] = map[int]float64{}
	}
	r.series[key][tick] = value
}

// firedBetween selects the alerts that fired after from, up to the time to. It is for a check at the end of r.
func (r *recording) firedBetween(selector string, from, to time.Duration) string {
	return fmt.Sprintf(`max_over_time(ALERTS{alertstate="firing",%s}[%ds] offset %ds)`, selector, int((to - from).Seconds()), int((r.end()-to).Seconds())+1)
}

func (r *recording) end() time.Duration { return time.Duration(r.ticks-1) * scrapeInterval }

// wantEmpty evaluates the shipped alert rules with promtool, and checks that the expressions have no result at the end.
func (r *recording) wantEmpty(t *testing.T, exprs ...string) {
	t.Helper()
	harness.NeedPrometheus(t)
	type object = map[string]any
	var inputs, checks []object
	for _, name := range slices.Sorted(maps.Keys(r.series)) {
		if !strings.HasPrefix(name, "ringmod_health{") || slices.Max(slices.Collect(maps.Values(r.series[name]))) > 0 {
			inputs = append(inputs, object{"series": name, "values": r.values(name)})
		}
	}
	for _, expr := range exprs {
		checks = append(checks, object{"expr": expr, "eval_time": r.end().String(), "exp_samples": []any{}})
	}
	rules, err := filepath.Abs(alertsFile)
	if err != nil {
		t.Fatal(err)
	}
	text, _ := json.Marshal(object{
		"rule_files": []string{rules}, "evaluation_interval": scrapeInterval.String(),
		"tests": []object{{"interval": scrapeInterval.String(), "input_series": inputs, "promql_expr_test": checks}},
	})
	file := filepath.Join(t.TempDir(), "episode.yml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// values returns a series in promtool's notation.
func (r *recording) values(name string) string {
	var all []string
	for tick := range r.ticks {
		value, exists := r.series[name][tick]
		_, existed := r.series[name][tick-1]
		switch {
		case exists:
			all = append(all, strconv.FormatFloat(value, 'f', -1, 64))
		case existed:
			all = append(all, "stale")
		default:
			all = append(all, "_")
		}
	}
	return strings.Join(all, " ")
}
