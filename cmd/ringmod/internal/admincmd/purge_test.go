package admincmd

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/modules/modname"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func parsePurgeRequest(args ...string) (*ringmodv1.PurgeRequest, error) {
	n, err := ParsePurgeName("purge", args)
	if err != nil {
		return nil, err
	}
	return purgeRequest(n, "why", true)
}

func TestPurgeArgumentSelectsModuleFileOrPrefix(t *testing.T) {
	t.Parallel()
	for arg, want := range map[string]string{
		"example.com/M@v1.0.0":          "example.com/M v1.0.0",
		"example.com/M v1.0.0":          "example.com/M v1.0.0",
		"example.com/M":                 "example.com/M ",
		" example.com/M ":               "example.com/M ",
		"/example.com/!m/@v/v1.0.0.zip": "example.com/!m/@v/v1.0.0.zip",
		"http://127.0.0.1:8080/example.com/!m/@v/v1.0.0-rc.1.mod": "example.com/!m/@v/v1.0.0-rc.1.mod",
		"https://gitlab.example.com/my.group/lib":                 "gitlab.example.com/my.group/lib ",
		"example.com/M/...":  "example.com/!m/*",
		"localhost/...":      "localhost/*",
		"localhost/Team/...": "localhost/!team/*",
	} {
		req, err := parsePurgeRequest(arg)
		if err != nil {
			t.Errorf("%s: %v", arg, err)
			continue
		}
		var got string
		switch s := req.GetSubject().(type) {
		case *ringmodv1.PurgeRequest_Module:
			got = s.Module.GetPath() + " " + s.Module.GetVersion()
		case *ringmodv1.PurgeRequest_Target:
			got = s.Target
		case *ringmodv1.PurgeRequest_Prefix:
			got = s.Prefix + "*"
		}
		if got != want || req.GetText() != "why" || !req.GetLift() {
			t.Errorf("%s: got %q in %v, want %q", arg, got, req, want)
		}
	}
}

// An unset shell variable, for example, must not widen a purge from one version to the whole
// module.
func TestPurgeRejectsAmbiguousOrInvalidArguments(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"":                                   "empty",
		"example.com/m@":                     "omit the @",
		"example.com/m ":                     "remove the space",
		"example.com/m|":                     "empty",
		"|v1.0.0":                            "empty",
		"example.com/m|example.com/n":        "specify one module",
		"nodot":                              "missing dot",
		"example.com/m@main":                 "canonical version",
		"example.com/m@latest":               "canonical version",
		"example.com/m@v1.2":                 "did you mean example.com/m@v1.2.0?",
		"example.com/m@<v1.2.3":              "ranges are not supported",
		"example.com/m@>=v1.2.3":             "ranges are not supported",
		"example.com/m@1.2.3":                "did you mean example.com/m@v1.2.3?",
		"example.com/m@v2.0.0":               "should be v0 or v1",
		"example.com/m@v1.0.0/...":           "single module",
		"example.com//...":                   "empty",
		"/...":                               "",
		"sumdb/sum.golang.org/latest":        "checksum database",
		"sumdb/sum.golang.org/...":           "",
		"http://127.0.0.1/a.b/c/@v/v1.x.zip": "canonical",
	} {
		if req, err := parsePurgeRequest(strings.Split(args, "|")...); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%q: got %v, %v, want an error with %q", args, req, err, want)
		}
	}
	if _, err := purgeRequest(modname.Name{Path: "example.com/m"}, strings.Repeat("x", 513), false); err == nil {
		t.Error("an overlong reason was accepted")
	}
}

func TestPurgePrintsTombstonesAndWhichNodesConfirmedThem(t *testing.T) {
	t.Parallel()
	resp := &ringmodv1.PurgeResponse{
		Tombstones: []*ringmodv1.Tombstone{{Name: "a.b/c/@v/", Prefix: true}, {Name: "a.b/c/@latest"}}, Confirmed: []string{"n1", "n2"},
	}
	for _, test := range []struct {
		unconfirmed []string
		lift        bool
		want        []string
	}{
		{nil, false, []string{"a.b/c is purged.", "  a.b/c/@v/*\n", "  a.b/c/@latest\n", "Confirmed by n1 and n2.\n"}},
		{[]string{"n3"}, false, []string{"NOT CONFIRMED by n3.", "can serve the files", "ringmod forget"}},
		{nil, true, []string{"a.b/c is no longer purged.", "are fetched"}},
		{[]string{"n3"}, true, []string{"NOT CONFIRMED by n3.", "keep blocking"}},
	} {
		resp.Unconfirmed = test.unconfirmed
		var out strings.Builder
		printPurge(&out, modname.Name{Path: "a.b/c"}, test.lift, resp)
		for _, want := range test.want {
			if !strings.Contains(out.String(), want) {
				t.Errorf("lift %v, unconfirmed %v: %q is not in\n%s", test.lift, test.unconfirmed, want, &out)
			}
		}
	}
}

func TestExplainShowsPurgeDetails(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	printExplain(&out, modname.Name{Path: "a.b/c", Version: "v1.0.0"}, &ringmodv1.ExplainResponse{Objects: []*ringmodv1.Explanation{
		{Target: "a.b/c/@v/v1.0.0.zip", Tombstone: &ringmodv1.Tombstone{Name: "a.b/", Prefix: true, Text: "leaked", Age: durationpb.New(3 * time.Minute)}},
	}})
	if want := "PURGED by an operator 3m ago, as part of the prefix a.b/, reason: leaked; not cached on any node"; !strings.Contains(out.String(), want) {
		t.Errorf("%q is not in\n%s", want, &out)
	}
}

// If some nodes gave no information, the output must not claim that nothing is cached.
func TestPurgeOutputStartsWithTheAffectedCachedVersions(t *testing.T) {
	t.Parallel()
	many := make([]string, 8)
	for i := range many {
		many[i] = fmt.Sprintf("a.b/c@v1.%d.0", i)
	}
	for _, row := range []struct {
		name   string
		cached *ringmodv1.HeldResponse
		want   string
	}{
		{"a.b/c", &ringmodv1.HeldResponse{Versions: many[:2]}, "a.b/c matches 2 cached versions: a.b/c@v1.0.0 and a.b/c@v1.1.0."},
		{"a.b/c@v1.0.0", &ringmodv1.HeldResponse{Versions: many[:1]}, "a.b/c@v1.0.0 matches 1 cached version."},
		{"a.b/...", &ringmodv1.HeldResponse{Versions: many, More: true}, "a.b/... matches more than 8 cached versions: a.b/c@v1.0.0, a.b/c@v1.1.0, a.b/c@v1.2.0, a.b/c@v1.3.0, a.b/c@v1.4.0 and 3 others."},
		{"a.b/c", &ringmodv1.HeldResponse{Versions: many[:2], Unknown: []string{"n2"}}, "a.b/c matches 2 cached versions: a.b/c@v1.0.0 and a.b/c@v1.1.0; no information from n2."},
		{"a.b/c", &ringmodv1.HeldResponse{}, "No version of a.b/c is cached."},
		{"a.b/c", &ringmodv1.HeldResponse{Near: []string{"a.b/C", "a.b/c.git"}}, "No version of a.b/c is cached. Similar cached entries: a.b/C, a.b/c.git."},
		{"a.b/c/...", &ringmodv1.HeldResponse{Near: []string{"a.b/C/..."}}, "No version of a.b/c/... is cached. Similar cached entries: a.b/C/..."},
		{"a.b/c@v1.9.0", &ringmodv1.HeldResponse{Near: many[:1]}, "a.b/c@v1.9.0 is not cached. Similar cached entries: a.b/c@v1.0.0."},
		{"a.b/c", &ringmodv1.HeldResponse{Unknown: []string{"n1", "n2"}}, "No information about a.b/c from n1 and n2; no other node has it cached."},
	} {
		n, err := modname.Parse(row.name)
		if err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		printPurge(&out, n, false, &ringmodv1.PurgeResponse{Held: row.cached})
		if first, _, _ := strings.Cut(out.String(), "\n"); first != row.want {
			t.Errorf("got  %q\nwant %q", first, row.want)
		}
	}
}

// clientOf serves the given admin service on a loopback address, and returns a client for it.
func clientOf(t *testing.T, admin ringmodv1.AdminServiceServer) *Client {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	ringmodv1.RegisterAdminServiceServer(server, admin)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return &Client{Addr: listener.Addr().String(), Timeout: time.Minute, Out: io.Discard, ErrOut: io.Discard}
}

// failingPreview is an admin service that accepts purges but fails their preview (the Held RPC)
// with the given status code.
type failingPreview struct {
	ringmodv1.UnimplementedAdminServiceServer

	code   codes.Code
	purged atomic.Bool
}

func (f *failingPreview) Held(context.Context, *ringmodv1.HeldRequest) (*ringmodv1.HeldResponse, error) {
	return nil, status.Error(f.code, "failed")
}

func (f *failingPreview) Purge(context.Context, *ringmodv1.PurgeRequest) (*ringmodv1.PurgeResponse, error) {
	f.purged.Store(true)
	return &ringmodv1.PurgeResponse{}, nil
}

func TestPurgeAbortsIfCheckForPublishedVersionsTimesOut(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		code    codes.Code
		confirm io.Reader
		yes     bool
		purged  bool
	}{
		{"timeout", codes.DeadlineExceeded, strings.NewReader("n\n"), false, false},
		{"timeout without a terminal", codes.DeadlineExceeded, nil, false, false},
		{"timeout with --yes", codes.DeadlineExceeded, nil, true, true},
	} {
		admin := &failingPreview{code: test.code}
		err := clientOf(t, admin).Purge(t.Context(), modname.Name{Path: "example.com/m"}, PurgeOptions{Confirm: test.confirm, Yes: test.yes})
		if purged := admin.purged.Load(); purged != test.purged || (err == nil) != test.purged {
			t.Errorf("%s: purged = %t, error %v; want purged = %t", test.name, purged, err, test.purged)
		}
	}
}

// withPublished is an admin service whose purges would delete a published version.
type withPublished struct{ failingPreview }

func (*withPublished) Held(context.Context, *ringmodv1.HeldRequest) (*ringmodv1.HeldResponse, error) {
	return &ringmodv1.HeldResponse{Published: []string{"a.b/c@v1.0.0"}}, nil
}

func TestPurgeDeletesAPublishedVersionOnlyAfterAConfirmation(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		options PurgeOptions
		purged  bool
	}{
		{name: "a.b/c@v1.0.0"},
		{name: "a.b/c"},
		{name: "a.b/..."},
		{name: "a.b/c/@v/v1.0.0.zip"},
		{name: "a.b/c/@v/list", purged: true},
		{"a.b/c", PurgeOptions{Confirm: strings.NewReader("\n")}, false},
		{"a.b/c", PurgeOptions{Confirm: strings.NewReader("y\n")}, true},
		{"a.b/c", PurgeOptions{Yes: true}, true},
		{"a.b/c", PurgeOptions{Lift: true}, true},
	} {
		n, err := modname.Parse(test.name)
		if err != nil {
			t.Fatal(err)
		}
		admin := &withPublished{}
		if err := clientOf(t, admin).Purge(t.Context(), n, test.options); admin.purged.Load() != test.purged || (err == nil) != test.purged {
			t.Errorf("%+v: purged = %t, error %v", test, admin.purged.Load(), err)
		}
	}
}

func TestPurgePrintsOneCommandThatForgetsTheUnconfirmedMembers(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	printPurge(&out, modname.Name{Path: "a.b/c"}, false, &ringmodv1.PurgeResponse{
		Unconfirmed: []string{"n3", "the archive"}, ArchiveError: "down",
		UnconfirmedGateways: []string{"g1", "g2", "locked-out", "not an ID"}, UnregisteredGateways: []string{"locked-out"},
	})
	if strings.Count(out.String(), "ringmod forget") != 1 || !strings.Contains(out.String(), "\n  ringmod forget g1 g2 n3\n") {
		t.Errorf("got\n%s", &out)
	}
}

func TestPurgeWarnsOfBystandersOnlyIfItIncludesGoModFiles(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		outcome ringmodv1.GoModOutcome
		warns   bool
	}{
		{"a.b/c@v1.0.0", ringmodv1.GoModOutcome_GO_MOD_OUTCOME_SERVED, false},
		{"a.b/c@v1.0.0", ringmodv1.GoModOutcome_GO_MOD_OUTCOME_UNKNOWN, true},
		{name: "a.b/c@v1.0.0", warns: true}, // an older node
		{name: "a.b/c", warns: true},
		{name: "a.b/...", warns: true},
		{name: "a.b/c/@v/v1.0.0.mod", warns: true},
		{name: "a.b/c/@v/v1.0.0.zip"},
		{name: "a.b/c/@v/list"},
	} {
		n, err := modname.Parse(test.name)
		var out strings.Builder
		printPurgeEffects(&out, n, &ringmodv1.HeldResponse{GoMod: test.outcome})
		if err != nil || strings.Contains(out.String(), "go mod tidy") != test.warns {
			t.Errorf("%+v: got %q, %v", test, &out, err)
		}
	}
}
