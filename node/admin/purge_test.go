package admin_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// fakePurger records the arguments of the last purge.
type fakePurger struct {
	names []purge.Name
	lift  bool
	text  string
	list  []*ringmodv1.PurgeRecord
}

func (p *fakePurger) Purge(_ context.Context, names []purge.Name, lift bool, text string, _ bool) (*ringmodv1.PurgeResponse, error) {
	p.names, p.lift, p.text = names, lift, text
	return &ringmodv1.PurgeResponse{Confirmed: []string{"n1"}}, nil
}

func (p *fakePurger) Explain(name string) *ringmodv1.Tombstone {
	if strings.HasSuffix(name, ".zip") {
		return &ringmodv1.Tombstone{Name: name, Epoch: 1}
	}
	return nil
}

func (p *fakePurger) List() []*ringmodv1.PurgeRecord { return p.list }

func moduleRequest(path, version string) *ringmodv1.PurgeRequest {
	return &ringmodv1.PurgeRequest{Subject: &ringmodv1.PurgeRequest_Module{Module: &ringmodv1.ModuleVersion{Path: path, Version: version}}}
}

func TestValidPurgeRequestIsExpandedToTargetsAndPrefixes(t *testing.T) {
	t.Parallel()
	p := &fakePurger{}
	c := newCluster(t)
	c.purger = p
	c.serve(entry("n1", "eu", ""))
	for _, test := range []struct {
		name string
		req  *ringmodv1.PurgeRequest
		want string // purged names, with * after a prefix; "" if an error is expected
	}{
		{"version", moduleRequest("example.com/M", "v1.0.0"), "example.com/!m/@v/v1.0.0.info example.com/!m/@v/v1.0.0.mod example.com/!m/@v/v1.0.0.zip"},
		{"module", moduleRequest("example.com/M", ""), "example.com/!m/@v/* example.com/!m/@latest"},
		{"target", &ringmodv1.PurgeRequest{Subject: &ringmodv1.PurgeRequest_Target{Target: zip}, Lift: true, Text: "why"}, zip},
		{"prefix", &ringmodv1.PurgeRequest{Subject: &ringmodv1.PurgeRequest_Prefix{Prefix: "example.com/"}}, "example.com/*"},
		{"nothing", &ringmodv1.PurgeRequest{}, ""},
		{"branch", moduleRequest("example.com/m", "main"), ""},
		{"bad path", moduleRequest("nodot", "v1.0.0"), ""},
		{"invalid target", &ringmodv1.PurgeRequest{Subject: &ringmodv1.PurgeRequest_Target{Target: "x"}}, ""},
		{"checksum database", &ringmodv1.PurgeRequest{Subject: &ringmodv1.PurgeRequest_Prefix{Prefix: "sumdb/"}}, ""},
		{"everything", &ringmodv1.PurgeRequest{Subject: &ringmodv1.PurgeRequest_Prefix{}}, ""},
		{"long reason", &ringmodv1.PurgeRequest{Subject: &ringmodv1.PurgeRequest_Target{Target: zip}, Text: strings.Repeat("x", 513)}, ""},
	} {
		*p = fakePurger{}
		resp, err := c.operator("n1").Purge(t.Context(), test.req)
		if test.want == "" {
			if cacheapi.ReasonOf(wire.FromStatus(err, "")) != cacheapi.Malformed || p.names != nil {
				t.Errorf("%s: got %v, %v", test.name, p.names, err)
			}
			continue
		}
		var got []string
		for _, n := range p.names {
			name := n.Name
			if n.Prefix {
				name += "*"
			}
			got = append(got, name)
		}
		if err != nil || strings.Join(got, " ") != test.want || p.lift != test.req.GetLift() || p.text != test.req.GetText() || len(resp.GetConfirmed()) != 1 {
			t.Errorf("%s: got %v, %v, %q, %v", test.name, got, p.lift, p.text, err)
		}
	}
}

// An empty list still yields one message, so that a client can tell a member that has no purges
// from one that does not support the call.
func TestPurgesAreListedInPagesOf256(t *testing.T) {
	t.Parallel()
	p := &fakePurger{}
	c := newCluster(t)
	c.purger = p
	c.serve(entry("n1", "eu", ""))
	for _, want := range [][]int{{0}, {3}, {256}, {256, 44}} {
		p.list = nil
		for _, n := range want {
			p.list = append(p.list, make([]*ringmodv1.PurgeRecord, n)...)
		}
		stream, err := c.operator("n1").Purges(t.Context(), &ringmodv1.PurgesRequest{})
		var got []int
		for err == nil {
			var r *ringmodv1.PurgesResponse
			if r, err = stream.Recv(); err == nil {
				got = append(got, len(r.GetPurges()))
			}
		}
		if !errors.Is(err, io.EOF) || !slices.Equal(got, want) {
			t.Errorf("got pages of %v, %v, want %v", got, err, want)
		}
	}
}

func TestExplainShowsTheTombstoneOfAPurgedTarget(t *testing.T) {
	t.Parallel()
	c := newCluster(t, entry("n1", "eu", ""))
	c.purger = &fakePurger{}
	c.serve(entry("n2", "eu", ""))
	resp, err := c.operator("n2").Explain(t.Context(), explainModuleRequest("example.com/m", "v1.2.3"))
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range resp.GetObjects() {
		if got := x.GetTombstone() != nil; got != (x.GetTarget() == zip) {
			t.Errorf("%s is purged: %v", x.GetTarget(), got)
		}
	}
}
