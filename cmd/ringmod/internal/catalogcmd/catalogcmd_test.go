package catalogcmd

import (
	"bytes"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// fakeNode returns one finding per page. Only its first page is partial.
type fakeNode struct {
	ringmodv1.UnimplementedImpactServiceServer
	ringmodv1.UnimplementedInventoryServiceServer

	findings  []*ringmodv1.VulnFinding
	inUse     []*ringmodv1.InventoryVersion
	listGaps  []*ringmodv1.Gap
	partial   bool
	unchecked uint32
	affected  string // if set, only requests that name this module have findings
}

func (f *fakeNode) Vulns(_ context.Context, req *ringmodv1.VulnsRequest) (*ringmodv1.VulnsResponse, error) {
	i, _ := strconv.Atoi(req.GetPageToken())
	resp := &ringmodv1.VulnsResponse{
		Unchecked: f.unchecked,
		Findings:  f.findings[i:min(i+1, len(f.findings))],
		Coverage:  &ringmodv1.Coverage{Partial: f.partial && i == 0},
		Database:  &ringmodv1.VulnDBInfo{Sources: []string{"module"}, Age: durationpb.New(48 * time.Hour)},
	}
	if f.affected != "" && !slices.Contains(sliceutil.Map(req.GetVersions(), (*ringmodv1.ModuleVersion).GetPath), f.affected) {
		resp.Findings = nil
	}
	if i+1 < len(f.findings) {
		resp.NextPageToken = strconv.Itoa(i + 1)
	}
	return resp, nil
}

func (f *fakeNode) ListVersions(context.Context, *ringmodv1.ListVersionsRequest) (*ringmodv1.ListVersionsResponse, error) {
	return &ringmodv1.ListVersionsResponse{Versions: f.inUse, Coverage: coverage.New(f.listGaps...)}, nil
}

func (*fakeNode) Uses(context.Context, *ringmodv1.UsesRequest) (*ringmodv1.UsesResponse, error) {
	return &ringmodv1.UsesResponse{
		Requirements: []*ringmodv1.Requirement{{}},
		Readers:      []*ringmodv1.VersionReader{{Version: "v1.0.0", Purged: true}},
	}, nil
}

func (f *fakeNode) client(t *testing.T) (*Client, *bytes.Buffer) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	ringmodv1.RegisterImpactServiceServer(server, f)
	ringmodv1.RegisterInventoryServiceServer(server, f)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	out := &bytes.Buffer{}
	return &Client{UseNode: true, Client: admincmd.Client{Addr: listener.Addr().String(), Timeout: time.Minute, Out: out, ErrOut: t.Output()}}, out
}

func TestVulnSucceedsOnlyOnACompleteCleanResult(t *testing.T) {
	t.Parallel()
	one, inUse := []*ringmodv1.VulnFinding{{Id: "GO-1"}}, []*ringmodv1.InventoryVersion{{Module: "a.test/a"}}
	const program, release = "app: go1.22.1\nmod a.test/app (devel)\nbuild GOOS=linux\nbuild GOARCH=arm64\n", "v0.0.1-go1.22.1.linux-arm64"
	inGo := func(packages ...string) []*ringmodv1.VulnFinding {
		return []*ringmodv1.VulnFinding{{Id: "GO-2", Module: "golang.org/toolchain", Version: release, Packages: packages}}
	}
	for name, tt := range map[string]struct {
		node       fakeNode
		arg, stdin string
		maxAge     time.Duration
		want       error
	}{
		"clean":                 {node: fakeNode{inUse: inUse}, arg: "a.test", maxAge: 49 * time.Hour},
		"findings":              {node: fakeNode{findings: one, partial: true}, arg: "a.test", want: ErrFindings},
		"partial":               {node: fakeNode{partial: true}, arg: "a.test", want: coverage.ErrPartial},
		"unreadable version":    {node: fakeNode{unchecked: 1}, arg: "a.test/a@v1.0.0", want: coverage.ErrPartial},
		"unused pattern":        {arg: "a.test", want: ErrNoMatch},
		"one unused pattern":    {node: fakeNode{inUse: inUse}, arg: "a.test,typo.test", want: coverage.ErrPartial},
		"package path":          {node: fakeNode{findings: one, affected: "a.test/a"}, arg: "a.test/a/p/q@v1.0.0", want: coverage.ErrPartial},
		"nested module":         {node: fakeNode{findings: one, affected: "a.test", inUse: inUse}, arg: "a.test/a@v1.0.0"},
		"old database":          {node: fakeNode{inUse: inUse}, arg: "a.test", maxAge: time.Hour, want: ErrStale},
		"missing file":          {node: fakeNode{inUse: inUse}, arg: "app/go.mod", want: os.ErrNotExist},
		"no requirements":       {node: fakeNode{findings: one}, arg: "-", stdin: "module m.test/m\n"},
		"module graph":          {arg: "-", stdin: "app a.test/a@v1.0.0\n", want: coverage.ErrPartial},
		"partial list":          {node: fakeNode{listGaps: []*ringmodv1.Gap{{}}}, arg: "a.test", want: coverage.ErrPartial},
		"standard library":      {node: fakeNode{findings: inGo("cmd/go", "net/http")}, arg: "-", stdin: program, want: ErrFindings},
		"go command only":       {node: fakeNode{findings: inGo("cmd/go")}, arg: "-", stdin: program},
		"listed toolchain":      {node: fakeNode{findings: inGo("cmd/go")}, arg: "-", stdin: "golang.org/toolchain " + release, want: ErrFindings},
		"old go.mod, no go.sum": {arg: "-", stdin: "module m.test/m\nrequire a.test/a v1.0.0\n", want: coverage.ErrPartial},
	} {
		c, _ := tt.node.client(t)
		if err := c.Vuln(t.Context(), []string{tt.arg}, strings.NewReader(tt.stdin), VulnOptions{MaxAge: tt.maxAge}); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", name, err, tt.want)
		}
	}
}

func TestVulnNeverReportsNoFindingsIfNothingOrOnlyAPartWasChecked(t *testing.T) {
	t.Parallel()
	for stdin, want := range map[string]bool{"a.test/a v1.0.0": true, "app a.test/a@v1.0.0": false, "module app": false, "": false} {
		c, out := (&fakeNode{}).client(t)
		args := []string{"-"}
		if stdin == "" {
			args = nil
		}
		err := c.Vuln(t.Context(), args, strings.NewReader(stdin), VulnOptions{})
		if strings.Contains(out.String(), "No findings") != want {
			t.Errorf("%q: got %v, %q", stdin, err, out)
		}
	}
}

func TestVulnMergesPagesAndOrdersByFixAndUse(t *testing.T) {
	t.Parallel()
	node := &fakeNode{partial: true, findings: []*ringmodv1.VulnFinding{
		{Id: "c", LastUsed: timestamppb.Now()}, {Id: "b", Fixed: "v1.0.0"}, {Id: "a", Fixed: "v1.0.0", LastUsed: timestamppb.Now()},
	}}
	c, out := node.client(t)
	c.JSON = true
	err, got := c.Vuln(t.Context(), nil, nil, VulnOptions{}), &ringmodv1.VulnsResponse{}
	if !errors.Is(err, ErrFindings) || protojson.Unmarshal(out.Bytes(), got) != nil {
		t.Fatalf("got %v, %s", err, out)
	}
	if ids := strings.Join(sliceutil.Map(got.GetFindings(), (*ringmodv1.VulnFinding).GetId), ""); ids != "abc" || !got.GetCoverage().GetPartial() || got.GetNextPageToken() != "" || len(got.GetDatabase().GetSources()) != 1 {
		t.Errorf("got %v", got)
	}
}

func TestFindingsAndReadersOfPurgedVersionsAreMarked(t *testing.T) {
	t.Parallel()
	node := &fakeNode{findings: []*ringmodv1.VulnFinding{{Id: "GO-1", Version: "v1.0.0", Purged: true}}}
	for name, run := range map[string]func(*Client) error{
		"vuln": func(c *Client) error { return c.Vuln(t.Context(), nil, nil, VulnOptions{}) },
		"uses": func(c *Client) error { return c.Uses(t.Context(), modname.Name{Path: "a.test/a"}, false) },
	} {
		c, out := node.client(t)
		if err := run(c); !strings.Contains(out.String(), markPurged("v1.0.0", true)) {
			t.Errorf("%s: got %v, %q", name, err, out)
		}
		out.Reset()
		c.CSV = true
		_ = run(c)
		rows, err := csv.NewReader(out).ReadAll()
		if err != nil || len(rows) < 2 || rows[len(rows)-1][slices.Index(rows[0], "purged")] != "true" {
			t.Errorf("%s: got %q, %v", name, rows, err)
		}
	}
}

func TestUntrustedTextStaysText(t *testing.T) {
	t.Parallel()
	for _, format := range []string{"table", "json", "csv"} {
		c, out := (&fakeNode{findings: []*ringmodv1.VulnFinding{{Id: "\t=1+1", Summary: "@a\x1b[2J\u009b\u202e\r;-2"}}}).client(t)
		c.JSON, c.CSV = format == "json", format == "csv"
		if err := c.Vuln(t.Context(), nil, nil, VulnOptions{}); !errors.Is(err, ErrFindings) || strings.ContainsAny(out.String(), "\x1b\u009b\u202e\r\t") {
			t.Fatalf("%s: got %v, %q", format, err, out)
		}
		if c.CSV {
			if rows, err := csv.NewReader(out).ReadAll(); err != nil || len(rows) != 2 || rows[1][2] != "'=1+1" || rows[1][11] != "'@a [2J ;'-2" {
				t.Errorf("got %q, %v", rows, err)
			}
		}
	}
}

func TestArgumentsAreClassified(t *testing.T) { //nolint:paralleltest // it changes the working directory
	t.Chdir(t.TempDir())
	if err := errors.Join(os.MkdirAll("a.test/org", 0o755), os.Mkdir("empty", 0o755), os.WriteFile("go.mod", []byte("module m.test/m\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	for arg, want := range map[string]string{ // pattern|id|name, or "" for an error
		"go.mod": "||go.mod", "./...": "||.", "a.test/a@v1.0.0": "||a.test/a@v1.0.0",
		"cve-2023-1": "|cve-2023-1|", "GHSA-abcd-efgh-ijkl": "|GHSA-abcd-efgh-ijkl|", "https://a.test/vuln/GO-2024-1": "|GO-2024-1|",
		"a.test/org": "a.test/org||", "a.test/x.json/...": "a.test/x.json||",
		"go.sum": "", "../missing": "", "empty": "", "": "", "a.test/a@latest": "",
	} {
		got := ""
		if s, err := parseSubject(arg, nil); err == nil {
			got = fmt.Sprintf("%s|%s|%s", s.pattern, s.id, s.name)
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", arg, got, want)
		}
	}
}

func TestPackageIsLookedUpInItsEnclosingModules(t *testing.T) {
	t.Parallel()
	for pkg, want := range map[string]string{"a.test/m/p": "a.test/m a.test", "a.test/m/v2/p": "a.test/m/v2", "a.test/m/v2": ""} {
		if got := strings.Join(enclosingModules(modname.Name{Path: pkg}), " "); got != want {
			t.Errorf("%s: got %q, want %q", pkg, got, want)
		}
	}
}
