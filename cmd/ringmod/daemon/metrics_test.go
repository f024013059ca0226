package daemon

import (
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
)

func TestGaugesAndCountersAreExportedBeforeTheFirstRequest(t *testing.T) {
	t.Parallel()
	o := &config.Options{
		Roles: config.Roles{Node: true, Gateway: true}, Bootstrap: true, Cluster: "test", NodeID: "n1", Region: "berlin", Weight: 1, Replicas: 2, Durability: 1,
		HTTPAddr: "127.0.0.1:0", GRPCAddr: "127.0.0.1:0", AdminAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
		DataDir: t.TempDir(), Offline: true, Upstream: "off", HostRate: 1, HostRequests: 1,
	}
	if err := o.Check(); err != nil {
		t.Fatal(err)
	}
	p, err := New(t.Context(), o, Machine{}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	got := gather(t, p.Metrics)
	for name, want := range map[string]float64{
		`ringmod_region_members{region="berlin",role="node"}`:               1,
		`ringmod_region_members_up{region="berlin",role="node"}`:            1,
		`ringmod_partitions_below_replicas{region="berlin"}`:                0,
		`ringmod_partitions_unavailable{region="berlin"}`:                   0,
		`ringmod_hot_pulls_total{result="failed"}`:                          0,
		`ringmod_http_requests_total{cache="miss",kind="zip",status="502"}`: 0,
		`ringmod_replication_pulls_total{result="failed"}`:                  0,
		`ringmod_scrub_repairs_total{from="failed"}`:                        0,
		`ringmod_peer_requests_total{result="failed"}`:                      0,
		`ringmod_fills_total{kind="zip",result="upstream_broken"}`:          0,
		`ringmod_cluster_requests_total{result="busy",source=""}`:           0,
		`ringmod_build_info{goversion="go`:                                  1,
	} {
		found := slices.DeleteFunc(slices.Collect(maps.Keys(got)), func(series string) bool { return !strings.HasPrefix(series, name) })
		if len(found) != 1 || got[found[0]] != want {
			t.Errorf("%s: got %v %v, want %v", name, found, got[name], want)
		}
	}
}

func TestOnlyTheGenerationInUseHasAnExpiryMetricDuringARotation(t *testing.T) {
	t.Parallel()
	keys, err := clusterkey.New("test")
	if err != nil {
		t.Fatal(err)
	}
	if keys, err = keys.Rotate(); err != nil {
		t.Fatal(err)
	}
	text, err := keys[clusterkey.Node].Encode()
	if err != nil {
		t.Fatal(err)
	}
	o := &config.Options{
		Roles: config.Roles{Node: true}, Bootstrap: true, Cluster: "test", NodeID: "n1", Region: "berlin", Weight: 1, Replicas: 2, Durability: 1,
		GRPCAddr: "127.0.0.1:0", AdminAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0", ClusterKeyFile: filepath.Join(t.TempDir(), "node.key"),
		DataDir: t.TempDir(), Offline: true, Upstream: "off", HostRate: 1, HostRequests: 1,
	}
	if err := os.WriteFile(o.ClusterKeyFile, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := o.Check(); err != nil {
		t.Fatal(err)
	}
	p, err := New(t.Context(), o, Machine{}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	const name = "ringmod_certificate_expiry_timestamp_seconds"
	got := gather(t, p.Metrics)
	maps.DeleteFunc(got, func(series string, _ float64) bool { return !strings.HasPrefix(series, name) })
	if want := map[string]float64{name + `{use="authority"}`: float64(keys[clusterkey.Node].Active.Root.NotAfter.Unix())}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// gather returns the values of counters and gauges by name and labels.
func gather(t *testing.T, gatherer prometheus.Gatherer) map[string]float64 {
	t.Helper()
	families, err := gatherer.Gather()
	if err != nil {
		t.Fatal(err)
	}
	all := make(map[string]float64)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			var labels []string
			for _, l := range m.GetLabel() {
				labels = append(labels, l.GetName()+`="`+l.GetValue()+`"`)
			}
			all[f.GetName()+"{"+strings.Join(labels, ",")+"}"] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	return all
}
