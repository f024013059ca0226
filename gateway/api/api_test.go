package api_test

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/config/patterns"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const oneVersion = `{"versions":[{"path":"a.example/m","version":"v1.0.0"}]}`

var team = viewer.Viewer{Name: "team", Read: []patterns.Set{{Include: "a.example"}}}

// node is a connection whose calls return the function's error or an empty response.
type node func(req any) error

func (n node) Invoke(_ context.Context, _ string, req, _ any, _ ...grpc.CallOption) error {
	return n(req)
}

func (node) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	panic("unexpected stream")
}

// cluster is a list of nodes whose IDs are "a", "b" and so on.
type cluster []node

func (c cluster) Conn(id string) (grpc.ClientConnInterface, error) { return c[id[0]-'a'], nil }

func newHandler(nodes ...node) http.Handler {
	noRules, _ := engine.New(engine.Config{})
	return api.NewHandler(&api.Client{Policy: noRules, Conns: cluster(nodes), Nodes: func() []string { return strings.Split("abcdefgh"[:len(nodes)], "") }})
}

func returning(code codes.Code) node {
	return func(any) error { return status.Error(code, "node-7 at 192.0.2.7") }
}

func do(t *testing.T, h http.Handler, v viewer.Viewer, method, target, body string) (w *httptest.ResponseRecorder, code string) {
	t.Helper()
	r := httptest.NewRequestWithContext(viewer.NewContext(t.Context(), v), method, "/", strings.NewReader(body))
	r.RequestURI = api.Prefix + target
	r.URL.Path, r.URL.RawQuery, _ = strings.Cut(r.RequestURI, "?")
	w = httptest.NewRecorder()
	h.ServeHTTP(w, r)
	var doc struct{ Error struct{ Code string } }
	if err := json.Unmarshal(w.Body.Bytes(), &doc); err != nil {
		t.Errorf("%s: %v in %q", target, err, w.Body)
	}
	if h := w.Header(); h.Get("Cache-Control") != "no-store" || h.Get("X-Content-Type-Options") != "nosniff" || (h.Get("Retry-After") != "") != (w.Code == http.StatusServiceUnavailable) {
		t.Errorf("%s: got %d with header %v", target, w.Code, h)
	}
	return w, doc.Error.Code
}

func TestNodeReceivesTheParametersAndTheViewerOfTheContext(t *testing.T) {
	t.Parallel()
	v := team.Proto()
	for _, tt := range []struct {
		method, target, body string
		want                 proto.Message
	}{
		{"GET", "versions?pattern=A.example/...&search=x&module=a.example/m&module=a.example/n&version=v2.0.0+incompatible&in_use=1&readers=true&page_size=7&page_token=p", "", &ringmodv1.ListVersionsRequest{
			Viewer: v, Pattern: "a.example", Search: "x", Modules: []string{"a.example/m", "a.example/n"}, Version: "v2.0.0+incompatible", InUse: true, Readers: true, PageSize: 7, PageToken: "p", Licenses: true,
		}},
		{"GET", "modules?pattern=&private=true", "", &ringmodv1.ListModulesRequest{Viewer: v, Private: true}},
		{"GET", "vulns?id=CVE-1", "", &ringmodv1.VulnsRequest{Viewer: v, Id: "CVE-1"}},
		{"POST", "vulns?page_token=p", oneVersion, &ringmodv1.VulnsRequest{Viewer: v, PageToken: "p", Versions: []*ringmodv1.ModuleVersion{{Path: "a.example/m", Version: "v1.0.0"}}}},
		{"GET", "uses?module=a.example/m&all_versions=true", "", &ringmodv1.UsesRequest{Viewer: v, Module: "a.example/m", AllVersions: true}},
	} {
		var got proto.Message
		w, _ := do(t, newHandler(func(req any) error { got, _ = req.(proto.Message); return nil }), team, tt.method, tt.target, tt.body)
		if w.Code != http.StatusOK || !proto.Equal(got, tt.want) || !strings.Contains(w.Body.String(), `"next_page_token":""`) {
			t.Errorf("%s: got %d %s after request %v, want request %v", tt.target, w.Code, w.Body, got, tt.want)
		}
	}
}

func TestInvalidRequestNamesItsCauseAndReachesNoNode(t *testing.T) {
	t.Parallel()
	h := newHandler(func(req any) error { t.Errorf("a node received %v", req); return nil })
	for _, tt := range []struct {
		method, target, body string
		status               int
		names                string
	}{
		{"GET", "versions?viewer.admin=true", "", 400, "viewer.admin"},
		{"GET", "versions?in_use=yes", "", 400, "in_use"},
		{"GET", "versions?page_size=1001", "", 400, "page_size"},
		{"GET", "versions?page_size=-1", "", 400, "page_size"},
		{"GET", "versions?search=a&search=b", "", 400, "search"},
		{"GET", "versions?search=%ff", "", 400, "search"},
		{"GET", "versions?search=%zz", "", 400, "%zz"},
		{"GET", "versions?version=v1.2", "", 400, "version"},
		{"GET", "modules?pattern=corp", "", 400, "pattern"},
		{"GET", "uses", "", 400, "module"},
		{"GET", "uses?module=a.example/m@v1.0.0", "", 400, "module"},
		{"GET", "vulns", oneVersion, 400, "POST"},
		{"POST", "vulns", "", 400, "body"},
		{"POST", "vulns", "{}", 400, "versions"},
		{"POST", "vulns", oneVersion + oneVersion, 400, "body"},
		{"POST", "vulns", `{"viewer":{"admin":true},` + oneVersion[1:], 400, "viewer"},
		{"POST", "vulns", `{"versions":[{"path":"a.example/m"}]}`, 400, "versions[0]"},
		{"POST", "vulns", strings.Repeat(" ", 1<<20) + oneVersion, 413, "1 MiB"},
		{"GET", "versions?search=" + strings.Repeat("a", 8<<10), "", 414, "8 KiB"},
		{"POST", "versions", "", 405, "GET"},
		{"GET", "version", "", 404, "/versions"},
	} {
		if w, code := do(t, h, team, tt.method, tt.target, tt.body); w.Code != tt.status || code == "" || !strings.Contains(w.Body.String(), tt.names) {
			t.Errorf("%s %.80s: got %d %s, want %d naming %s", tt.method, tt.target, w.Code, w.Body, tt.status, tt.names)
		}
	}
}

func TestQueryFailsOverAndShowsNodeErrorsOnlyToAdmins(t *testing.T) {
	t.Parallel()
	ok, down := returning(codes.OK), returning(codes.Unavailable)
	for name, tt := range map[string]struct {
		nodes cluster
		code  string
	}{
		"no nodes":   {nil, "unavailable"},
		"internal":   {cluster{returning(codes.Internal)}, "unavailable"},
		"one works":  {cluster{down, down, ok}, ""},
		"three fail": {cluster{down, down, down, ok}, "unavailable"},
		"rejected":   {cluster{func(any) error { return status.Error(codes.InvalidArgument, "page_token") }, ok}, "invalid_argument"},
	} {
		if w, code := do(t, newHandler(tt.nodes...), team, "GET", "versions", ""); code != tt.code || strings.Contains(w.Body.String(), "node-7") {
			t.Errorf("%s: got %d %s, want code %q", name, w.Code, w.Body, tt.code)
		}
	}
	if w, _ := do(t, newHandler(down), viewer.Unrestricted(), "GET", "versions", ""); !strings.Contains(w.Body.String(), "node-7") {
		t.Errorf("an admin got %s", w.Body)
	}
}

func TestExcessQueriesAreRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const clients, slots = 50, 4
		release, results := make(chan struct{}), make(chan string, clients)
		h := newHandler(func(any) error { <-release; return nil })
		var wg sync.WaitGroup
		for range clients {
			wg.Go(func() { _, code := do(t, h, team, "GET", "versions", ""); results <- code })
		}
		for range clients - slots {
			if code := <-results; code != "resource_exhausted" {
				t.Errorf("got code %q", code)
			}
		}
		close(release)
		wg.Wait()
		results <- func() string { _, code := do(t, h, team, "GET", "versions", ""); return code }()
		for range slots + 1 {
			if code := <-results; code != "" {
				t.Errorf("got code %q for an admitted query", code)
			}
		}
	})
}

func FuzzRequestCannotChangeTheViewer(f *testing.F) {
	f.Add("versions?pattern=a.example&in_use=true", "")
	f.Add("vulns?id=GO-1", oneVersion)
	f.Fuzz(func(t *testing.T, target, body string) {
		h := newHandler(func(req any) error {
			r, ok := req.(interface {
				proto.Message
				GetViewer() *ringmodv1.Viewer
			})
			if _, err := proto.Marshal(r); !ok || err != nil || !proto.Equal(r.GetViewer(), team.Proto()) {
				t.Errorf("a node received %v: %v", req, err)
			}
			return nil
		})
		for _, method := range []string{"GET", "POST"} {
			if w, _ := do(t, h, team, method, target, body); w.Code >= http.StatusInternalServerError {
				t.Errorf("got %d %s", w.Code, w.Body)
			}
		}
	})
}

func TestInvalidRulesCheckIsRejected(t *testing.T) {
	t.Parallel()
	for name, body := range map[string]string{
		"invalid rules":     `{"rules":"rules: [{module: x}]"}`,
		"invalid path":      `{"versions":[{"path":"no-dot/../m","version":"v1.0.0"}]}`,
		"unknown field":     `{"rule":"rules: []"}`,
		"too many versions": `{"versions":[` + strings.Repeat(`{"path":"a.example/m","version":"v1.0.0"},`, 1000) + `{"path":"a.example/m","version":"v1.0.0"}]}`,
	} {
		if w, code := do(t, newHandler(), team, http.MethodPost, "rules/check", body); w.Code != http.StatusBadRequest || code != "invalid_argument" {
			t.Errorf("%s: got %d %s", name, w.Code, w.Body)
		}
	}
}
