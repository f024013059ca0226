package listing

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/cluster/purge/purgetest"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

type testNode struct {
	grpc.ClientConnInterface
	*Service

	disk    *store.Disk
	pending map[string][]byte
	err     error // returned to other nodes
}

func (n *testNode) Names(string) []string { return slices.Collect(maps.Keys(n.pending)) }

func (n *testNode) Pending(name string) ([]byte, store.Proof, bool) {
	data, ok := n.pending[name]
	return data, store.Proof{}, ok
}

func (n *testNode) Invoke(ctx context.Context, _ string, req, reply any, _ ...grpc.CallOption) error {
	if n.err != nil {
		return n.err
	}
	resp, err := n.ScanInventory(ctx, req.(*ringmodv1.ScanInventoryRequest))
	if err == nil {
		proto.Merge(reply.(proto.Message), resp)
	}
	return err
}

type testCluster map[string]*testNode

func (c testCluster) Conn(id string) (grpc.ClientConnInterface, error) { return c[id], nil }

func newCluster(t *testing.T, ids ...string) testCluster {
	t.Helper()
	c := testCluster{}
	var members []ring.Member
	for _, id := range ids {
		members = append(members, ringtest.Node(id, "default"))
	}
	view := ringtest.View(t, members...)
	for _, id := range ids {
		disk, err := store.OpenDisk(store.DiskConfig{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = disk.Close() })
		n := &testNode{disk: disk, pending: map[string][]byte{}}
		n.Service = New(Config{
			Cluster: &catalog.Cluster{Self: id, View: func() *ring.View { return view }, Conns: c}, Disk: disk, Pending: n, Private: privacy.New("corp.example"),
			Purges: purgetest.Versions{Purged: func(m module.Version) error {
				if m.Version == "v9.9.9" {
					return errors.New("purged")
				}
				return nil
			}},
		})
		c[id] = n
	}
	return c
}

func (n *testNode) put(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		p, err := n.disk.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := p.Write([]byte("data")); err != nil {
			t.Fatal(err)
		}
		if _, err := p.Commit(store.Proof{}); err != nil {
			t.Fatal(err)
		}
	}
}

func (n *testNode) download(t *testing.T, path, version, reader string) {
	t.Helper()
	r := usage.NewReplicator(usage.ReplicatorConfig{Store: usage.NewStore(n.disk.Tables())})
	if _, err := r.RecordUsage(t.Context(), &ringmodv1.RecordUsageRequest{Downloads: []*ringmodv1.Download{
		{Module: path, Version: version, Reader: &ringmodv1.Reader{Name: reader, LastDay: time.Now().UTC().Format(time.DateOnly)}},
	}}); err != nil {
		t.Fatal(err)
	}
}

func (n *testNode) list(t *testing.T, req *ringmodv1.ListVersionsRequest) (*ringmodv1.ListVersionsResponse, []string) {
	t.Helper()
	resp, err := n.ListVersions(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, v := range resp.GetVersions() {
		names = append(names, nameOf(v))
	}
	return resp, names
}

func TestPagingReturnsEachVersionOnceWhileNodesFail(t *testing.T) {
	t.Parallel()
	ids := []string{"a", "b", "c", "d"}
	c := newCluster(t, ids...)
	random := rand.New(rand.NewPCG(1, 1))
	var want []string
	for _, path := range []string{"m.example/Z", "m.example/a-b", "m.example/a/0", "m.example/a", "m.example/a/b", "m.example/b", "m.example/c"} {
		for _, version := range []string{"v1.2.0-RC", "v1.2.0", "v1.10.0"} {
			want = append(want, path+"@"+version)
			p, _ := positionOf(path, version)
			escaped, _ := module.EscapeVersion(version)
			for _, i := range random.Perm(len(ids))[:2] {
				switch n := c[ids[i]]; random.IntN(3) {
				case 0:
					n.put(t, p.dir+escaped+".zip")
				case 1:
					n.pending[p.dir+escaped+".mod"] = nil
				default:
					n.download(t, path, version, "ci")
				}
			}
		}
	}
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 2))
		var got []string
		for token, more := "", true; more; more = token != "" {
			order := random.Perm(len(ids))
			for _, n := range c {
				n.err, n.scanTime, n.minBatch = nil, time.Duration(random.IntN(2))*time.Second, 1+random.IntN(4)
			}
			c[ids[order[0]]].err = status.Error(codes.Unavailable, "down")
			resp, names := c[ids[order[1]]].list(t, &ringmodv1.ListVersionsRequest{PageSize: 1 + random.Uint32N(20), PageToken: token})
			if gaps := resp.GetCoverage().GetGaps(); len(gaps) != 1 || gaps[0].GetMember() != ids[order[0]] {
				t.Fatalf("seed %d: gaps = %v", seed, gaps)
			}
			got, token = append(got, names...), resp.GetNextPageToken()
		}
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d:\n got %v\nwant %v", seed, got, want)
		}
	}
}

func TestInUseNeedsADownloadOrAZipFromBeforeTheUpgrade(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "a", "b")
	a, b := c["a"], c["b"]
	a.put(t, "m.example/old/@v/v1.0.0.zip", "m.example/old/@v/v1.1.0.mod")
	a.recordingSince = time.Now()
	a.put(t, "m.example/prefetched/@v/v1.0.0.zip", "m.example/read/@v/v1.0.0.zip")
	b.download(t, "m.example/read", "v1.0.0", "ci")
	a.download(t, "m.example/evicted", "v1.0.0", "ci")
	b.download(t, "m.example/evicted", "v1.0.0", "ci")
	resp, got := a.list(t, &ringmodv1.ListVersionsRequest{InUse: true, Readers: true})
	if want := []string{"m.example/evicted@v1.0.0", "m.example/old@v1.0.0", "m.example/read@v1.0.0"}; !slices.Equal(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
	if v := resp.GetVersions()[0]; v.GetCached() || len(v.GetReaders()) != 1 {
		t.Errorf("evicted version = %v", v)
	}
	if v := resp.GetVersions()[2]; v.GetSize() != 4 || !slices.Equal(v.GetNodes(), []string{"a"}) || len(v.GetReaders()) != 1 {
		t.Errorf("version whose record is on another node = %v", v)
	}
	a.recordingSince = time.Now().Add(-retention)
	if a.usedBeforeRecording(store.Version{ZipStored: a.recordingSince.Add(-time.Hour), Used: time.Now()}) {
		t.Error("an old zip is still in use a retention period after the upgrade")
	}
}

func TestRestrictedViewerLearnsNothingElse(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "a", "b", "old")
	c["old"].err = status.Error(codes.Unimplemented, "unknown service")
	c["b"].put(t, "corp.example/a/@v/v1.0.0.zip", "corp.example/a/@v/v1.1.0-rc.mod", "corp.example/a/@v/v9.9.9.zip", "corp.example/secret/@v/v1.0.0.zip")
	c["b"].download(t, "corp.example/a", "v1.0.0", "secret")
	viewer := &ringmodv1.Viewer{Read: []*ringmodv1.PatternSet{{Include: "*", Exclude: "corp.example/secret"}}}
	resp, got := c["a"].list(t, &ringmodv1.ListVersionsRequest{Viewer: viewer, Readers: true, PageSize: 2})
	if len(got) != 2 || resp.GetNextPageToken() != "" || strings.Contains(fmt.Sprint(resp), "secret") || resp.GetVersions()[0].GetNodes() != nil {
		t.Errorf("response = %v", resp)
	}
	if gaps := resp.GetCoverage().GetGaps(); len(gaps) != 1 || !proto.Equal(gaps[0], &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_OLD_RELEASE}) {
		t.Errorf("gaps = %v", gaps)
	}
	mods, err := c["a"].ListModules(t.Context(), &ringmodv1.ListModulesRequest{Viewer: viewer, Private: true, PageSize: 1})
	if m := mods.GetModules(); err != nil || len(m) != 1 || m[0].GetVersions() != 2 || m[0].GetLatest() != "v1.0.0" || mods.GetNextPageToken() != "" {
		t.Errorf("ListModules = %v, %v", mods, err)
	}
	for _, req := range []*ringmodv1.ListVersionsRequest{{Search: "SECRET"}, {Pattern: "corp.example/s*"}, {Modules: []string{"stdlib", "corp.example/secret"}}} {
		_, all := c["a"].list(t, req)
		req.Viewer = viewer
		if _, visible := c["a"].list(t, req); len(all) != 1 || len(visible) != 0 {
			t.Errorf("%v: operator sees %v, viewer sees %v", req, all, visible)
		}
	}
}

func TestModulesMatchOtherSpellingsOnlyOnRequest(t *testing.T) {
	t.Parallel()
	a := newCluster(t, "a")["a"]
	a.put(t, "m.example/!evil/@v/v1.0.0.zip", "m.example/evil/@v/v1.0.0.zip", "m.example/evil/sub/@v/v1.0.0.zip")
	a.download(t, "m.example/evil.git", "v1.0.0", "ci")
	for anySpelling, want := range map[bool]int{false: 1, true: 3} {
		if _, got := a.list(t, &ringmodv1.ListVersionsRequest{Modules: []string{"m.example/evil"}, AnySpelling: anySpelling}); len(got) != want {
			t.Errorf("any spelling = %t: got %v", anySpelling, got)
		}
	}
}

func TestOnlyQueriesAboutDownloadsReturnPurgedVersions(t *testing.T) {
	t.Parallel()
	a := newCluster(t, "a")["a"]
	a.download(t, "corp.example/secret/v9", "v9.9.9", "ci")
	a.put(t, "corp.example/unused/@v/v9.9.9.zip")
	resp, got := a.list(t, &ringmodv1.ListVersionsRequest{Downloads: true, Readers: true})
	if len(got) != 1 || !resp.GetVersions()[0].GetPurged() || len(resp.GetVersions()[0].GetReaders()) != 1 {
		t.Errorf("response = %v", resp)
	}
	restricted := &ringmodv1.Viewer{Read: []*ringmodv1.PatternSet{{Include: "*", Exclude: "corp.example"}}}
	for _, req := range []*ringmodv1.ListVersionsRequest{{}, {InUse: true}, {Search: "secret"}, {Downloads: true, Viewer: restricted}} {
		if _, got := a.list(t, req); len(got) != 0 {
			t.Errorf("%v: got %v", req, got)
		}
	}
	if mods, err := a.ListModules(t.Context(), &ringmodv1.ListModulesRequest{}); err != nil || len(mods.GetModules()) != 0 {
		t.Errorf("ListModules = %v, %v", mods, err)
	}
}

func TestVersionStaysPurgedAfterThePurgeExpiresUntilItIsDownloadedAgain(t *testing.T) {
	t.Parallel()
	purge := time.Now().Add(-purgeDuration)
	s := &Service{cfg: Config{Purges: purgetest.Versions{Last: purge}}}
	for used, want := range map[time.Time]bool{purge.Add(-time.Hour): true, time.Now(): false} {
		if got := s.isPurged(module.Version{}, &ringmodv1.InventoryVersion{InUse: true, LastUsed: timestamppb.New(used)}); got != want {
			t.Errorf("last used %v: got %t, want %t", used, got, want)
		}
		spared := &ringmodv1.InventoryVersion{Cached: true, FirstSeen: timestamppb.New(purge.Add(-time.Hour)), LastUsed: timestamppb.New(used)}
		if got := s.isPurged(module.Version{}, spared); got != want {
			t.Errorf("with a spared go.mod, last used %v: got %t, want %t", used, got, want)
		}
	}
}

func TestReaderLimitIsAGapOnlyForQueriesThatListReaders(t *testing.T) {
	t.Parallel()
	a := newCluster(t, "a")["a"]
	req := &ringmodv1.RecordUsageRequest{}
	for i := range usage.MaxReaders + 1 {
		reader := &ringmodv1.Reader{Name: fmt.Sprint(i), LastDay: time.Now().UTC().Format(time.DateOnly)}
		req.Downloads = append(req.Downloads, &ringmodv1.Download{Module: "m.example/a", Version: "v1.0.0", Reader: reader})
	}
	if _, err := usage.NewReplicator(usage.ReplicatorConfig{Store: usage.NewStore(a.disk.Tables())}).RecordUsage(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	for _, readers := range []bool{false, true} {
		if resp, _ := a.list(t, &ringmodv1.ListVersionsRequest{InUse: true, Readers: readers}); resp.GetCoverage().GetPartial() != readers {
			t.Errorf("readers %t: coverage = %v", readers, resp.GetCoverage())
		}
	}
}

func TestInvalidRequestsAreRejected(t *testing.T) {
	t.Parallel()
	a := newCluster(t, "a")["a"]
	for _, req := range []*ringmodv1.ListVersionsRequest{
		{Pattern: "m.example/["}, {PageToken: "!"}, {PageToken: catalog.Token(modulesToken, "m.example/a", "")}, {PageToken: catalog.Token(versionsToken, "..", "v1.0.0")},
	} {
		if _, err := a.ListVersions(t.Context(), req); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v: %v", req, err)
		}
	}
}

func FuzzParseToken(f *testing.F) {
	f.Add(catalog.Token(versionsToken, "m.example/a", "v1.0.0"))
	f.Fuzz(func(t *testing.T, token string) {
		if p, err := parseToken(token, versionsToken); err == nil && token != "" && module.CheckPath(p.path) != nil {
			t.Errorf("accepted %q", p.path)
		}
	})
}

// fixedView is a cluster that never changes.
type fixedView struct {
	usage.Cluster

	view *ring.View
}

func (c fixedView) View() *ring.View { return c.view }

// An older node forwards the unknown field of the query, and would concatenate the results of the replicas.
func TestLicensesAreSentOnlyToNodesThatCanMergeThem(t *testing.T) {
	t.Parallel()
	n := newCluster(t, "a")["a"]
	n.put(t, "a.example/m/@v/v1.0.0.zip")
	n.cfg.Licenses = func(module.Version) *ringmodv1.Licenses { return &ringmodv1.Licenses{Ids: []string{"MIT"}} }
	query := &ringmodv1.ListVersionsRequest{Viewer: &ringmodv1.Viewer{Read: []*ringmodv1.PatternSet{{Include: "*"}}}, PageSize: 10, Licenses: true}
	scanned, err := n.ScanInventory(t.Context(), &ringmodv1.ScanInventoryRequest{Query: query})
	if err != nil || len(scanned.GetVersions()) != 1 || scanned.GetVersions()[0].GetLicenses() != nil {
		t.Errorf("for an older node: got %v, %v", scanned, err)
	}
	listed, err := n.ListVersions(t.Context(), query)
	if err != nil || len(listed.GetVersions()) != 1 || listed.GetVersions()[0].GetLicenses() == nil {
		t.Errorf("for a current node: got %v, %v", listed, err)
	}
}

func TestLedgerIsCompressedOnlyForNodesThatAcceptThat(t *testing.T) {
	t.Parallel()
	n := newCluster(t, "a")["a"]
	n.cfg.Downloads = usage.NewReplicator(usage.ReplicatorConfig{Self: "a", Store: usage.NewStore(n.disk.Tables()), Cluster: fixedView{view: n.cfg.Cluster.View()}})
	for _, accept := range []bool{false, true} {
		resp, err := n.ScanInventory(t.Context(), &ringmodv1.ScanInventoryRequest{Query: &ringmodv1.ListVersionsRequest{InUse: true}, AcceptClaims: accept})
		if err != nil {
			t.Fatal(err)
		}
		ledger := usage.UnpackLedger(resp.GetLedger(), resp.GetClaims())
		if !proto.Equal(ledger, n.cfg.Downloads.Ledger()) || (proto.Size(resp) < 1<<10) != accept {
			t.Errorf("accept_claims %v: got %d claims in %d bytes", accept, len(ledger.GetCompleteSince()), proto.Size(resp))
		}
	}
}

func TestQueryForAReaderOmitsTheVersionsOfOthers(t *testing.T) {
	t.Parallel()
	n := newCluster(t, "n1")["n1"]
	n.download(t, "a.com/job", "v1.0.0", "ci")
	n.download(t, "a.com/other", "v1.0.0", "ci-2")
	n.download(t, "a.com/person", "v1.0.0", "dev:Kim@example.com")
	for reader, want := range map[string]string{"ci": "a.com/job", "dev": "a.com/person", "kim@example.com": "a.com/person"} {
		req := &ringmodv1.ListVersionsRequest{}
		catalog.SelectReader(req, reader)
		if resp, got := n.list(t, req); len(got) != 1 || resp.GetVersions()[0].GetModule() != want {
			t.Errorf("%s: got %q, want %s", reader, got, want)
		}
	}
}
