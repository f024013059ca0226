package admin_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/admin"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func explainTargetRequest(name string) *ringmodv1.ExplainRequest {
	return &ringmodv1.ExplainRequest{Subject: &ringmodv1.ExplainRequest_Target{Target: name}}
}

func explainModuleRequest(path, version string) *ringmodv1.ExplainRequest {
	return &ringmodv1.ExplainRequest{Subject: &ringmodv1.ExplainRequest_Module{Module: &ringmodv1.ModuleVersion{Path: path, Version: version}}}
}

const zip = "example.com/m/@v/v1.2.3.zip"

func partition(t *testing.T, name string) ring.Partition {
	t.Helper()
	parsed, err := target.Parse(name)
	if err != nil {
		t.Fatal(err)
	}
	return ring.OfTarget(parsed)
}

// ranked returns the IDs of a region's nodes in rank order for the named target.
func ranked(t *testing.T, v *ring.View, region, name string) []string {
	t.Helper()
	var ids []string
	for _, i := range v.Next().Ranks(region, partition(t, name)) {
		ids = append(ids, v.Member(i).ID)
	}
	return ids
}

// formatRank formats r as region, rank, node ID and flags. Each flag starts with a digit, so that
// sorting puts the flags in a fixed order.
func formatRank(r *ringmodv1.Rank) string {
	words := []string{r.GetRegion(), "-", r.GetNodeId()}
	if r.Rank != nil {
		words[1] = fmt.Sprint(r.GetRank())
	}
	for word, set := range map[string]bool{
		"1 down": !r.GetUp(), "2 coordinator": r.GetCoordinator(), "3 silent": r.GetHolding() == nil, "4 copy": r.GetHolding().GetCopy() != nil,
		"5 failed": r.GetLastError() != nil, "6 negative": r.GetHolding().GetNegative() != nil,
	} {
		if set {
			words = append(words, word)
		}
	}
	slices.Sort(words[3:])
	return strings.Join(words, " ")
}

func formatRanks(x *ringmodv1.Explanation) []string {
	var all []string
	for _, r := range x.GetRanks() {
		all = append(all, formatRank(r))
	}
	return all
}

func checkRanks(t *testing.T, x *ringmodv1.Explanation, want ...string) {
	t.Helper()
	if got := formatRanks(x); !slices.Equal(got, want) {
		t.Errorf("%s:\ngot  %q\nwant %q", x.GetTarget(), got, want)
	}
}

// explainOne sends an Explain request for the named target to the member whose ID is via.
func explainOne(t *testing.T, c *cluster, via, name string) *ringmodv1.Explanation {
	t.Helper()
	resp, err := c.operator(via).Explain(t.Context(), explainTargetRequest(name))
	if err != nil || len(resp.GetObjects()) != 1 {
		t.Fatalf("got %v, %v, want one object", resp, err)
	}
	if resp.GetViewDigest() != c.view.Digest() || resp.GetViewSeq() != c.view.Seq() {
		t.Errorf("got view digest %x and seq %d, want %x and %d", resp.GetViewDigest(), resp.GetViewSeq(), c.view.Digest(), c.view.Seq())
	}
	return resp.GetObjects()[0]
}

func fiveNodes(t *testing.T) *cluster {
	t.Helper()
	gateway := entry("g1", "ap", "")
	gateway.Role = ring.Gateway
	return newCluster(t, gateway, entry("a", "eu", ""), entry("b", "eu", ""), entry("c", "eu", ""), entry("d", "eu", ""), entry("e", "us", ""))
}

func TestExplainNamesTheRegionsThatFetchForThemselves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, entry("a", "eu", "").WithFetch(ring.FetchNearest), entry("b", "us", "").WithFetch(ring.FetchShared), entry("c", "ap", "").WithFetch(ring.FetchLocal))
		if got, want := explainOne(t, c, "b", zip).GetSelfFetchingRegions(), []string{"ap", "eu"}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestExplainListsAllReplicasAndAnyOtherNodeThatHasACopy(t *testing.T) {
	t.Parallel()
	for _, via := range []string{"a", "e", "g1"} {
		synctest.Test(t, func(t *testing.T) {
			c := fiveNodes(t)
			eu := ranked(t, c.view, "eu", zip)
			first, second, last := eu[0], eu[1], eu[3] // eu[2] has no state for the target, so it is omitted
			failure := &ringmodv1.ErrorDetail{Reason: ringmodv1.Reason_REASON_UPSTREAM_BROKEN, Source: "mirror.example.com", Text: "500"}
			c.setHolding(second, &ringmodv1.Holding{Target: zip, Copy: &ringmodv1.Copy{Target: zip, Size: 7}})
			c.setHolding(last, &ringmodv1.Holding{Target: zip, Copy: &ringmodv1.Copy{Target: zip, Size: 7}})
			c.setHolding(first, &ringmodv1.Holding{Target: zip, LastError: failure, LastErrorAge: seconds(50)})
			c.setHolding("e", &ringmodv1.Holding{Target: zip, Negative: &ringmodv1.Negative{Age: seconds(3)}})
			x := explainOne(t, c, via, zip)
			checkRanks(
				t, x, "eu 0 "+first+" 2 coordinator 5 failed", "eu 1 "+second+" 4 copy", "eu - "+last+" 4 copy",
				"us 0 e 2 coordinator 6 negative",
			)
			p := partition(t, zip)
			if x.GetTarget() != zip || x.GetPartition() != uint32(p) || x.GetHomeRegion() != c.view.Next().Home(p) {
				t.Errorf("got %s in partition %d with home region %s", x.GetTarget(), x.GetPartition(), x.GetHomeRegion())
			}
			r := x.GetRanks()[0]
			if !proto.Equal(r.GetLastError(), failure) || r.GetLastErrorAge().AsDuration() != 50*time.Second || r.GetHolding().GetLastError() != nil {
				t.Errorf("got %v, want the failure once", r)
			}
		})
	}
}

func TestExplainShowsFallbackCoordinatorWhenReplicasAreDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := fiveNodes(t)
		eu := ranked(t, c.view, "eu", zip)
		via := eu[3]
		c.behaviors[eu[0]], c.behaviors[eu[1]], c.behaviors["e"] = dead, hanging, mismatched
		c.down = []string{eu[0], eu[1], "e"}
		start := time.Now()
		x := explainOne(t, c, via, zip)
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("took %v, want at most 2 s", took)
		}
		// With both replicas down, the next node in rank order coordinates.
		checkRanks(
			t, x, "eu 0 "+eu[0]+" 1 down 3 silent", "eu 1 "+eu[1]+" 1 down 3 silent", "eu - "+eu[2]+" 2 coordinator",
			"us 0 e 1 down 3 silent",
		)
		if got := x.GetHomeRegion(); got != "eu" {
			t.Errorf("home: got %q, want the one region that has a node up", got)
		}
		c.down = []string{eu[0], eu[1], eu[2], "e"}
		if x = explainOne(t, c, via, zip); x.GetRanks()[2].GetNodeId() != via || !x.GetRanks()[2].GetCoordinator() {
			t.Errorf("got %q, want %s to coordinate", formatRanks(x), via)
		}
		c.down = append(c.down, via)
		if x = explainOne(t, c, "g1", zip); x.GetHomeRegion() != "" {
			t.Errorf("home: got %q, want none", x.GetHomeRegion())
		}
	})
}

// A joining node is a replica but does not coordinate yet. A leaving node is listed because it
// still has a copy.
func TestExplainListsJoiningAndLeavingNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		joining, leaving := entry("b", "eu", ""), entry("c", "eu", "")
		joining.State, leaving.State = ring.Joining, ring.Leaving
		c := newCluster(t, entry("a", "eu", ""), joining, leaving)
		c.setHolding("c", &ringmodv1.Holding{Target: zip, Copy: &ringmodv1.Copy{Target: zip}})
		x := explainOne(t, c, "a", zip)
		want := []string{"eu 0 a 2 coordinator", "eu 1 b", "eu - c 4 copy"}
		if ranked(t, c.view, "eu", zip)[0] == "b" {
			want = []string{"eu 0 b", "eu 1 a 2 coordinator", "eu - c 4 copy"}
		}
		checkRanks(t, x, want...)
		for _, r := range x.GetRanks() {
			if want := map[string]ringmodv1.MemberState{"a": 2, "b": 1, "c": 3}[r.GetNodeId()]; r.GetState() != want {
				t.Errorf("%s: got %v, want %v", r.GetNodeId(), r.GetState(), want)
			}
		}
		c.down = []string{"a"}
		if x = explainOne(t, c, "a", zip); !slices.ContainsFunc(x.GetRanks(), func(r *ringmodv1.Rank) bool { return r.GetCoordinator() && r.GetNodeId() == "a" }) {
			t.Errorf("got %q, want the serving node to count as up regardless of gossip", formatRanks(x))
		}
		if x = explainOne(t, c, "b", zip); !slices.ContainsFunc(x.GetRanks(), func(r *ringmodv1.Rank) bool { return r.GetCoordinator() && r.GetNodeId() == "c" }) {
			t.Errorf("got %q, want the leaving node to coordinate when no active one is up", formatRanks(x))
		}
	})
}

func TestExplainSucceedsWhenDisksAreUnreadable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, entry("a", "eu", ""), entry("b", "eu", ""))
		for _, r := range explainOne(t, c, "a", "example.com/unreadable/@latest").GetRanks() {
			if r.GetHolding() != nil {
				t.Errorf("got %v, want no holding from a node that cannot read its disk", r)
			}
		}
	})
}

func TestModuleVersionOrQueryExpandsToItsTargets(t *testing.T) {
	t.Parallel()
	const azure, escaped = "github.com/Azure/azure-sdk-for-go", "github.com/!azure/azure-sdk-for-go"
	tests := []struct {
		path, version string
		want          []string // nil if an error is expected
	}{
		{azure, "", []string{"/@v/list", "/@latest"}},
		{azure, "latest", []string{"/@latest"}},
		{azure, "v68.0.0+incompatible", []string{"/@v/v68.0.0+incompatible.info", "/@v/v68.0.0+incompatible.mod", "/@v/v68.0.0+incompatible.zip"}},
		{azure, "main", []string{"/@v/main.info"}},
		{azure, "Main", []string{"/@v/!main.info"}},
		{azure, "v1", []string{"/@v/v1.info"}},
		{azure, "v2.0.0", []string{"/@v/v2.0.0.info"}}, // a query, because the path does not end in /v2
		{azure, "../../x", nil},
		{azure, "a\x00b", nil},
		{"", "", nil},
		{"nodot", "", nil},
		{"not a module", "v1.0.0", nil},
		{"example.com/" + strings.Repeat("x", 5000), "", nil},
	}
	for _, test := range tests {
		targets, err := admin.Targets(module.Version{Path: test.path, Version: test.version})
		if (err != nil) != (test.want == nil) {
			t.Errorf("%.40s@%s: got %v, %v, want %q", test.path, test.version, targets, err, test.want)
		}
		if err != nil {
			continue
		}
		var got []string
		for _, tgt := range targets {
			got = append(got, strings.TrimPrefix(tgt.String(), escaped))
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s@%s: got %q, want %q", test.path, test.version, got, test.want)
		}
	}
}

func TestExplainRejectsMalformedTargetsAndModuleNames(t *testing.T) {
	t.Parallel()
	c := newCluster(t, entry("a", "eu", ""))
	for _, req := range []*ringmodv1.ExplainRequest{
		nil,
		{},
		explainTargetRequest(""), explainTargetRequest("../../etc/passwd"), explainTargetRequest("example.com/m/@v/v1.0.0.exe"), explainTargetRequest(strings.Repeat("x/", 5000)),
		explainModuleRequest("", ""), explainModuleRequest("not a module", "v1.0.0"), explainModuleRequest("example.com/m", "v1.0.0/../.."),
		{Subject: &ringmodv1.ExplainRequest_Module{}},
	} {
		resp, err := c.operator("a").Explain(t.Context(), req)
		if status.Code(err) != codes.InvalidArgument || cacheapi.ReasonOf(wire.FromStatus(err, "a")) != cacheapi.Malformed {
			t.Errorf("%.100v: got %v, %v, want a Malformed error", req, resp, err)
		}
	}
}

// FuzzExplain checks that any request yields valid explanations or InvalidArgument.
func FuzzExplain(f *testing.F) {
	for _, req := range []*ringmodv1.ExplainRequest{
		{},
		explainTargetRequest(zip), explainTargetRequest("sumdb/sum.golang.org/tile/8/0/x001/234"), explainTargetRequest("sumdb//lookup/@"), explainTargetRequest("/@v/.info"),
		explainModuleRequest("example.com/m", "v1.2.3"), explainModuleRequest("example.com/m", "latest"), explainModuleRequest("example.com/M", "Main"), explainModuleRequest("", "."),
	} {
		b, err := proto.Marshal(req)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	c := newCluster(f, entry("a", "eu", ""), entry("b", "us", ""))
	f.Fuzz(func(t *testing.T, b []byte) {
		var req ringmodv1.ExplainRequest
		if proto.Unmarshal(b, &req) != nil {
			return
		}
		resp, err := c.operator("a").Explain(t.Context(), &req)
		if code := status.Code(err); code != codes.OK && code != codes.InvalidArgument {
			t.Fatalf("got %v, %v, want OK or InvalidArgument", resp, err)
		}
		if err == nil && len(resp.GetObjects()) == 0 {
			t.Error("got no object and no error")
		}
		for _, x := range resp.GetObjects() {
			parsed, err := target.Parse(x.GetTarget())
			if err != nil || x.GetPartition() != uint32(ring.OfTarget(parsed)) || len(x.GetRanks()) != 2 {
				t.Errorf("got %v, %v, want a target with a rank in each region", x, err)
			}
		}
	})
}
