package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// reportsOf runs "ringmod status --json" against p and returns the reports by member ID.
func reportsOf(t *testing.T, p *harness.Process, flags ...string) map[string]*ringmodv1.MemberReport {
	t.Helper()
	code, text := p.Command(t.Context(), append([]string{"status", "--json"}, flags...)...)
	var raw json.RawMessage
	err := json.NewDecoder(strings.NewReader(text)).Decode(&raw)
	var resp ringmodv1.StatusResponse
	if err == nil {
		err = protojson.Unmarshal(raw, &resp)
	}
	if err != nil {
		t.Fatalf("status --json exited with status %d: %v: %s", code, err, text)
	}
	all := make(map[string]*ringmodv1.MemberReport)
	for _, m := range resp.GetMembers() {
		all[m.GetMember().GetId()] = m.GetReport()
	}
	return all
}

// gatewaysOf returns the gateway reports of all members, keyed by ID and address.
func gatewaysOf(t *testing.T, p *harness.Process, flags ...string) map[string]*ringmodv1.GatewayReport {
	t.Helper()
	all := make(map[string]*ringmodv1.GatewayReport)
	for _, r := range reportsOf(t, p, flags...) {
		for _, g := range r.GetGateways() {
			key := g.GetId() + " " + g.GetAddress()
			if all[key] != nil {
				t.Errorf("gateway %s is listed twice", key)
			}
			all[key] = g
		}
	}
	return all
}

// One gateway uses gossip. Two others use --view-from and have the same ID. An upstream failure
// must be attributed only to the gateway that returned the error to a client.
func TestStatusReportsRequestsAndFailuresPerGateway(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	c, gateways := systest.StartCluster(t, fake, 2, 1)
	from := []string{c.Member("n1").GRPC, c.Member("n2").GRPC}
	for _, name := range []string{"w1", "w2"} {
		gateways = append(gateways, c.StartGateway(harness.Spec{Name: name, ViewFrom: from, Flags: []string{"--node-id", "web"}}))
	}
	objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 1, 10<<10))
	for _, g := range gateways {
		g.WaitReady(systest.Timeout)
		systest.ReadAll(t, g, objects)
	}
	fake.Fault("example.com/new", upstreamtest.Fault{Status: 500})
	if got, err := systest.Fetch(t, gateways[1].URL()+"/example.com/new/@v/v1.0.0.info"); err != nil || got.Status != 502 {
		t.Fatalf("while the upstream fails: %d %s, %v", got.Status, got.Body, err)
	}
	systest.Within(t, time.Minute, "reports of the gateways", func() error {
		all := gatewaysOf(t, c.Member("n2"))
		for i, g := range gateways {
			r := all[[]string{"g1", "web", "web"}[i]+" "+g.HTTP]
			switch {
			case r.GetNodes() != 2 || r.GetFollows() != (i > 0) || r.GetRequests() < uint64(len(objects)) || r.GetHost() == "" || r.GetVersion() == "":
				return fmt.Errorf("gateway %d: %v", i, r)
			case (r.GetFailures() > 0) != (i == 1) || (r.GetLastError() == "") != (i != 1):
				return fmt.Errorf("failures of gateway %d: %v", i, r)
			}
		}
		if len(all) != len(gateways) {
			return errors.New("status lists unexpected gateways")
		}
		return nil
	})
}

func TestStatusIncludesTheGatewayBuiltIntoRingmodServe(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	p := systest.ServeUnverified(t, fake)
	systest.ReadAll(t, p, systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 1, 10<<10)))
	all := gatewaysOf(t, p)
	for _, r := range all {
		if len(all) != 1 || r.GetRequests() == 0 || r.GetFailures() > 0 || r.GetNodes() != 1 || r.GetFollows() {
			t.Errorf("got %v, want the one gateway", all)
		}
	}
	if len(all) == 0 {
		t.Error("the gateway is missing")
	}
}

func TestStatusReportsChecksumDatabaseOutageAndRecovery(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0"})
	p := systest.ServeVerifying(t, fake, t.TempDir())
	fake.Fault("/sumdb/", upstreamtest.Fault{Status: 500, Body: "database is down"})
	if got, err := systest.Fetch(t, p.URL()+"/example.com/m/@v/v1.0.0.mod"); err != nil || got.Status != 502 {
		t.Fatalf("without the checksum database: %d %s, %v", got.Status, got.Body, err)
	}
	check := func(what string, down bool) {
		t.Helper()
		systest.Within(t, time.Minute, what, func() error {
			for _, r := range reportsOf(t, p) {
				db := r.GetChecksumDatabases()[0]
				if (db.GetUnreachable() != nil) != down || strings.Contains(db.GetLastError(), "database is down") != down {
					return fmt.Errorf("got %v", db)
				}
				if host := r.GetHosts()[0]; !host.GetUpstream() || "http://"+host.GetHost() != fake.URL {
					return fmt.Errorf("got host %v, want it to be the upstream", host)
				}
			}
			return nil
		})
	}
	check("the database to be reported as unreachable", true)
	fake.Heal()
	check("the database to recover without a client request", false)
}

func TestStatusReportsEvictionOfRecentlyUsedModules(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	p := harness.Serve(t, "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", "off", "--disk-limit", "4MiB", "--log-level", "error")
	check := func(evicting bool) func() error {
		return func() error {
			for _, r := range reportsOf(t, p) {
				unused := r.GetEvictedUnused()
				if r.GetDiskConfigured() != 4<<20 || (unused != nil) != evicting || unused.AsDuration() > time.Hour {
					return fmt.Errorf("got %v", r)
				}
			}
			if metric := p.Metric("ringmod_disk_evicted_unused_seconds"); (metric < 3600) != evicting {
				return fmt.Errorf("the metric is %v", metric)
			}
			return nil
		}
	}
	systest.Within(t, time.Minute, "nothing to be evicted", check(false))
	systest.ReadAll(t, p, systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 20, 300<<10)))
	systest.Within(t, time.Minute, "recently used modules to be evicted", check(true))
}

// The test renews the certificates of a running node and gateway.
func TestStatusReportsCertificateExpiryAcrossRenewals(t *testing.T) {
	t.Parallel()
	ca, err := identity.NewCA("safe")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	pair := func(kind, name string) []string {
		return []string{"--" + kind + "-cert", filepath.Join(dir, name+".pem"), "--" + kind + "-key", filepath.Join(dir, name+"-key.pem")}
	}
	issue := func(role identity.Role, name string) (expiry int64) {
		cert, key, err := ca.Issue(identity.Identity{Cluster: "safe", Role: role, ID: name})
		if err != nil {
			t.Fatal(err)
		}
		certs, err := pemfile.Certificates(name, cert)
		if err != nil {
			t.Fatal(err)
		}
		files := pair("peer", name)
		write(t, files[1], cert)
		write(t, files[3], key)
		return certs[0].NotAfter.Unix()
	}
	caCert, _, err := ca.PEM()
	if err != nil {
		t.Fatal(err)
	}
	caFile := filepath.Join(dir, "ca.pem")
	write(t, caFile, caCert)
	issue(identity.Operator, "me")
	issue(identity.Node, "n1")
	issue(identity.Gateway, "g1")
	operatorFlags := append(pair("peer", "me"), "--peer-ca", caFile)
	c := harness.NewCluster(t, "--cluster", "safe", "--peer-ca", caFile, "--upstream", "off")
	node := c.StartNode(harness.Spec{Name: "n1", Flags: pair("peer", "n1")})
	c.StartGateway(harness.Spec{Name: "g1", ViewFrom: []string{node.GRPC}, Flags: append(pair("peer", "g1"), pair("tls", "g1")...)})
	check := func(n1, g1 int64) {
		t.Helper()
		systest.Within(t, time.Minute, "the certificates' expiry times", func() error {
			all := reportsOf(t, node, operatorFlags...)["n1"]
			want := fmt.Sprint("member ", n1, " authority ", ca.Expires().Unix())
			if got := formatExpiries(all.GetCertificates()); got != want {
				return fmt.Errorf("the node's: got %s, want %s", got, want)
			}
			if len(all.GetGateways()) != 1 {
				return errors.New("the gateway has not reported to the node")
			}
			want = fmt.Sprint("member ", g1, " authority ", ca.Expires().Unix(), " https ", g1)
			if got := formatExpiries(all.GetGateways()[0].GetCertificates()); got != want {
				return fmt.Errorf("the gateway's: got %s, want %s", got, want)
			}
			return nil
		})
		for p, metric := range map[string]int64{"n1": n1, "g1": g1} {
			if got := c.Member(p).Metric(`ringmod_certificate_expiry_timestamp_seconds{use="member"}`); got != float64(metric) {
				t.Errorf("metric of %s: got %v, want %v", p, got, metric)
			}
		}
	}
	check(issue(identity.Node, "n1"), issue(identity.Gateway, "g1"))
	<-time.After(time.Second) // wait, so that the renewed certificates get a different expiry time
	check(issue(identity.Node, "n1"), issue(identity.Gateway, "g1"))
}

func formatExpiries(certs []*ringmodv1.CertificateStatus) string {
	var all []string
	for _, c := range certs {
		all = append(all, fmt.Sprint(c.GetUse(), " ", c.GetNotAfter().GetSeconds()))
	}
	return strings.Join(all, " ")
}

func write(t *testing.T, name string, data []byte) {
	t.Helper()
	if err := os.WriteFile(name, data, 0o600); err != nil {
		t.Fatal(err)
	}
}
