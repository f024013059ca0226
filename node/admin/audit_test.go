package admin_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/node/audit"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// fakeAuditor returns fixed findings.
type fakeAuditor struct {
	findings []store.Finding
	err      error
	calls    int
}

func (a *fakeAuditor) AuditNow(_ context.Context, _ []string, report func(audit.Progress) error) error {
	a.calls++
	return errors.Join(report(audit.Progress{Looked: 2, Total: 5, Troubled: 1, Trouble: "no\nroute"}), a.err)
}

func (a *fakeAuditor) List(context.Context, []string) []store.Finding { return a.findings }

func newAuditCluster(t *testing.T) (*cluster, map[string]*fakeAuditor) {
	t.Helper()
	gateway := entry("g1", "eu", "")
	gateway.Role = ring.Gateway
	c := newCluster(t, entry("n1", "eu", ""), entry("n2", "eu", ""), gateway)
	auditors := map[string]*fakeAuditor{}
	now := time.Now()
	for i, id := range []string{"n1", "n2"} {
		auditors[id] = &fakeAuditor{findings: []store.Finding{
			{Name: "example.com/m/@v/v1.0.0.info", Old: "a", New: "b", First: now.Add(-time.Duration(i+1) * time.Hour), Looked: now.Add(-time.Duration(i+1) * time.Minute)},
			{Name: "example.com/" + id + "/@v/v1.0.0.info", Old: "a", First: now, Looked: now, Closed: now},
		}}
		c.auditors[id] = auditors[id]
	}
	for _, e := range c.entries {
		c.serve(e)
	}
	return c, auditors
}

func runAudit(t *testing.T, c *cluster, via string, req *ringmodv1.AuditRequest) (last map[string]*ringmodv1.AuditResponse, findings []*ringmodv1.AuditFinding, err error) {
	t.Helper()
	stream, err := c.operator(via).Audit(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	last = map[string]*ringmodv1.AuditResponse{}
	for {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return last, findings, nil
		}
		if err != nil {
			return last, findings, err
		}
		if last[r.GetNodeId()].GetDone() {
			t.Errorf("%s sent a message after its final one", r.GetNodeId())
		}
		last[r.GetNodeId()] = r
		findings = append(findings, r.GetFindings()...)
	}
}

func TestAuditCollectsFindingsFromAllNodes(t *testing.T) {
	t.Parallel()
	for _, via := range []string{"n1", "g1"} {
		c, auditors := newAuditCluster(t)
		for id, uses := range map[string]float64{"n1": 2, "n2": 3} {
			c.setHolding(id, &ringmodv1.Holding{
				Target: "example.com/m/@v/v1.0.0.info", Copy: &ringmodv1.Copy{Target: "example.com/m/@v/v1.0.0.info", UsedAge: seconds(int(uses)), Uses: uses},
			})
		}
		last, findings, err := runAudit(t, c, via, &ringmodv1.AuditRequest{Now: true})
		if err != nil || len(last) != 2 || len(findings) != 4 {
			t.Fatalf("via %s: %v, %v, %v, want two nodes with two findings each", via, last, findings, err)
		}
		for id, r := range last {
			if !r.GetDone() || r.GetError() != nil || r.GetLooked() != 2 || r.GetTotal() != 5 || r.GetTroubled() != 1 || r.GetTrouble() != "no route" || auditors[id].calls != 1 {
				t.Errorf("via %s, %s: %v", via, id, r)
			}
		}
		merged := admin.MergeFindings(findings)
		if len(merged) != 3 {
			t.Fatalf("merged: %v", merged)
		}
		m := merged[0]
		if m.GetUses() != 5 || m.GetUsedAge().AsDuration() != 2*time.Second || m.GetFirstSeenAge().AsDuration() < 2*time.Hour || m.GetLookedAge().AsDuration() > 90*time.Second {
			t.Errorf("via %s: finding merged from two nodes: %v", via, m)
		}
	}
}

func TestAuditReportsUnreachableAndBusyNodes(t *testing.T) {
	t.Parallel()
	for _, m := range []behavior{dead, noConn} {
		c, _ := newAuditCluster(t)
		c.behaviors["n2"] = m
		last, findings, err := runAudit(t, c, "n1", &ringmodv1.AuditRequest{})
		if err != nil || len(findings) != 2 || last["n1"].GetError() != nil || last["n2"].GetError() == nil || !last["n2"].GetDone() {
			t.Errorf("behavior %v: %v, %v, want n1's findings and an error for n2", m, last, err)
		}
	}
	c, auditors := newAuditCluster(t)
	auditors["n2"].err = audit.ErrBusy
	last, findings, err := runAudit(t, c, "n1", &ringmodv1.AuditRequest{Now: true})
	if err != nil || len(findings) != 2 || last["n2"].GetError().GetReason() != ringmodv1.Reason_REASON_BUSY || last["n2"].GetTotal() != 5 {
		t.Errorf("busy node: %v, %v", last, err)
	}
}

func TestAuditRejectsInvalidRequests(t *testing.T) {
	t.Parallel()
	c, _ := newAuditCluster(t)
	for via, req := range map[string]*ringmodv1.AuditRequest{
		"n1": {Modules: []string{"../m"}},
		"n2": {Modules: slices.Repeat([]string{"example.com/m"}, 1001)},
	} {
		if _, _, err := runAudit(t, c, via, req); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v", via, err)
		}
	}
}

// fakeFiller maps targets to their content. It serves only requests that use cacheapi.Peek or have a
// nonzero Refresh field.
type fakeFiller map[string]string

func (f fakeFiller) Get(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	text, ok := f[req.Target.String()]
	if !ok || req.Mode != cacheapi.Peek && req.Refresh == 0 {
		return nil, &cacheapi.Error{Reason: cacheapi.NotCached}
	}
	return &cacheapi.Object{Size: int64(len(text)), Body: io.NopCloser(strings.NewReader(text))}, nil
}

func TestExplainIncludesTheDeprecationRetractionsAndAuditFindingsOfAModule(t *testing.T) {
	t.Parallel()
	const (
		list = "example.com/m/@v/list"
		mod  = "example.com/m/@v/v1.3.0.mod"
	)
	files := fakeFiller{
		list: "v1.0.0\nv1.1.0\nv1.3.0\nv2.0.0-rc.1\nv1.2.0\n",
		mod:  "// Deprecated: use v2.\nmodule example.com/m\n\nretract (\n\t[v1.0.0, v1.1.0] // loses data\n\tv1.3.0\n)\n",
	}
	synctest.Test(t, func(t *testing.T) {
		c, _ := newAuditCluster(t)
		c.filler = files
		for _, e := range c.entries {
			c.serve(e)
		}
		for name := range files {
			c.setHolding("n1", &ringmodv1.Holding{Target: name, Copy: &ringmodv1.Copy{Target: name}})
		}
		for version, want := range map[string]int{"": 2, "v1.1.0": 1, "v1.2.0": 0} {
			r, err := c.operator("n1").Explain(t.Context(), explainModuleRequest("example.com/m", version))
			if err != nil {
				t.Fatal(err)
			}
			a := r.GetAdvice()
			if a.GetLatest() != "v1.3.0" || !a.GetKnown() || a.GetDeprecated() != "use v2." || len(a.GetRetractions()) != want {
				t.Errorf("%q: %v, want %d retractions", version, a, want)
			}
			if found := len(r.GetFindings()); (found == 1) != (version == "") {
				t.Errorf("%q: %d findings of example.com/m", version, found)
			}
		}
		if r, err := c.operator("n1").Explain(t.Context(), explainModuleRequest("example.com/other", "v1.0.0")); err != nil || r.GetAdvice().GetKnown() || r.GetAdvice().GetLatest() != "" {
			t.Errorf("uncached module: %v, %v", r.GetAdvice(), err)
		}
	})
}

func (fakeFiller) Name(context.Context, module.Version) {}
