package proxy

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulndbtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// Tokens and modules of the access control tests. The team's token may read the prefix
// corp.example/team, except for hiddenLib.
const (
	teamToken     = "team-8vR3nLk0-7Hq"
	operatorToken = "operator-JX2wq5bTd"
	accessTokens  = "reader-team " + teamToken + " corp.example/team,!corp.example/team/hidden\n" +
		"reader-operator " + operatorToken + " * admin\nanyone - public.example\n"

	publicLib, teamLib, teamApp = "public.example/lib", "corp.example/team/lib", "corp.example/team/app"
	hiddenLib                   = "corp.example/team/hidden"
)

// isolationQueries lists, for each API route, the query strings whose responses must not reveal
// hidden modules.
var isolationQueries = map[string][]string{
	"GET /-/api/v1/versions": {"", "readers=true", "in_use=true", "search=hidden", "pattern=corp.example", "module=" + hiddenLib, "version=v1.0.0", "page_token=x"},
	"GET /-/api/v1/modules":  {"", "private=true", "search=hidden", "pattern=" + hiddenLib},
	"GET /-/api/v1/vulns":    {"", "pattern=corp.example", "id=GO-2026-0001", "id=CORP-2026-0003", "id=CVE-2026-0003"},
	"POST /-/api/v1/vulns":   {"", "id=CORP-2026-0003"},
	"GET /-/api/v1/uses":     {"module=" + publicLib, "module=" + publicLib + "&all_versions=true", "module=" + teamLib, "module=" + hiddenLib},

	"POST /-/api/v1/rules/check":    {""},
	"GET /-/api/v1/rules/decisions": {"", "limit=1", "pattern=" + hiddenLib},
}

// isolationRules is a dry-run rule, so that downloads of both a visible and a hidden module are
// recorded as rule decisions but not denied.
const isolationRules = `rules:
  - {modules: "public.example,corp.example/team/hidden", deny: Not reviewed., dry-run: true}
`

func requestAs(t *testing.T, p *harness.Process, token, method, path string) (int, string) {
	t.Helper()
	var body io.Reader
	if method == http.MethodPost {
		body = strings.NewReader(fmt.Sprintf(`{"versions":[{"path":%q,"version":"v1.0.0"},{"path":%q,"version":"v1.0.0"}]}`, publicLib, hiddenLib))
	}
	req, err := http.NewRequestWithContext(t.Context(), method, p.URL()+"/go"+path, body)
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		req.SetBasicAuth("token", token)
	}
	resp, err := p.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(data)
}

// clockFields matches the fields of a response that change with time alone.
var clockFields = regexp.MustCompile(`"(age|checked)":"[^"]*"`)

// allPages runs each query in isolationQueries with several page sizes. It returns the status and
// body of all pages, keyed by route and query.
func allPages(t *testing.T, p *harness.Process, token string) map[string]string {
	t.Helper()
	all := make(map[string]string)
	for _, route := range api.Routes() {
		name := route.Method + " " + route.Path
		if isolationQueries[name] == nil {
			t.Fatalf("add %s to isolationQueries", name)
		}
		for _, query := range isolationQueries[name] {
			for _, size := range []string{"1", "2", "100"} {
				for next := ""; ; {
					params := "page_size=" + size + "&" + query + next
					if strings.HasPrefix(route.Path, api.Prefix+"rules/") { // these routes have no pagination
						params = query
					}
					status, body := requestAs(t, p, token, route.Method, route.Path+"?"+params)
					all[name+"?"+query] += fmt.Sprintln(status, clockFields.ReplaceAllString(body, ""))
					var page struct {
						Next string `json:"next_page_token"`
					}
					if err := json.Unmarshal([]byte(body), &page); err != nil {
						t.Fatalf("%s?%s: %d %s", name, query, status, body)
					}
					if page.Next == "" {
						break
					}
					next = "&page_token=" + url.QueryEscape(page.Next)
				}
			}
		}
	}
	return all
}

func importSnapshot(t *testing.T, node *harness.Process, s *vulndb.Snapshot) {
	t.Helper()
	stream, err := ringmodv1.NewVulnDBServiceClient(node.Conn()).PutVulnDB(t.Context())
	if err == nil {
		err = stream.Send(&ringmodv1.PutVulnDBRequest{Data: s.Bytes()})
	}
	if err == nil {
		_, err = stream.CloseAndRecv()
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestRestrictedClientsLearnNothingAboutHiddenModules(t *testing.T) {
	t.Parallel()
	tokens := filepath.Join(t.TempDir(), "tokens")
	rules := filepath.Join(t.TempDir(), "rules.yaml")
	if err := errors.Join(os.WriteFile(tokens, []byte(accessTokens), 0o600), os.WriteFile(rules, []byte(isolationRules), 0o600)); err != nil {
		t.Fatal(err)
	}
	modified := time.Now().Add(-time.Hour).Truncate(time.Second)
	fake, feed := upstreamtest.New(t), vulndbtest.NewServer(t, modified)
	feed.Fail() // the feed is unavailable, so the nodes have only the snapshots that the test imports
	c := harness.NewCluster(t, "--upstream", fake.URL, "--private", "corp.example")
	nodeFlags := []string{"--private-upstream", fake.URL, "--vulndb", feed.URL}
	gatewayFlags := []string{"--auth-file", tokens, "--rules", rules, "--public-url", "http://localhost/go", "--readahead=false"}
	nodes := []*harness.Process{
		c.StartNode(harness.Spec{Name: "member-one", Flags: nodeFlags}),
		c.StartServe(harness.Spec{Name: "member-two", Flags: slices.Concat(nodeFlags, gatewayFlags)}),
	}
	gateways := []*harness.Process{c.StartGateway(harness.Spec{Name: "member-three", Flags: gatewayFlags}), nodes[1]}
	c.WaitConverged()

	// add downloads versions and imports advisories, then waits until the cluster has recorded the
	// downloads.
	var snapshot *vulndb.Snapshot
	var records []vulndbtest.Record
	stored := 0
	add := func(token string, requires map[string][]string, more ...vulndbtest.Record) {
		var added []upstreamtest.Module
		for name, required := range requires {
			path, version, _ := strings.Cut(name, "@")
			mod := "module " + path + "\n"
			for _, r := range required {
				mod += "require " + r + " v1.0.0\n"
			}
			m := upstreamtest.Module{Path: path, Version: version, Files: map[string]string{"go.mod": mod}}
			fake.Add(m)
			added = append(added, m)
			for _, ext := range []string{".mod", ".zip"} {
				if status, body := requestAs(t, gateways[0], token, http.MethodGet, "/"+path+"/@v/"+version+ext); status != http.StatusOK {
					t.Fatalf("%s%s: %d %s", name, ext, status, body)
				}
			}
			stored++
		}
		systest.WaitForCompletion(t, c, systest.ObjectsOf(fake, added))
		records = append(records, more...)
		snapshot = vulndbtest.Next(t, snapshot, modified, time.Now(), records...)
		for _, node := range nodes {
			importSnapshot(t, node, snapshot)
		}
		systest.Within(t, time.Minute, "the cluster records the downloads", func() error {
			for _, g := range gateways {
				_, body := requestAs(t, g, operatorToken, http.MethodGet, api.Prefix+"versions?in_use=true")
				if strings.Count(body, `"replicas":2`) != stored {
					return fmt.Errorf("want %d versions with 2 replicas: %s", stored, body)
				}
				_, body = requestAs(t, g, operatorToken, http.MethodGet, api.Prefix+"uses?all_versions=true&module="+publicLib)
				for name, required := range requires {
					if path, _, _ := strings.Cut(name, "@"); slices.Contains(required, publicLib) && !strings.Contains(body, path) {
						return fmt.Errorf("want a requirement by %s: %s", path, body)
					}
				}
			}
			return nil
		})
	}
	observe := func(token string) map[string]string {
		all := make(map[string]string)
		for _, g := range gateways {
			for query, pages := range allPages(t, g, token) {
				all[query] += pages
			}
		}
		return all
	}

	add(teamToken, map[string][]string{
		publicLib + "@v1.0.0": nil, publicLib + "@v1.1.0": nil, teamLib + "@v1.0.0": {publicLib}, teamApp + "@v1.0.0": {publicLib, teamLib, hiddenLib},
	}, vulndbtest.Record{ID: "GO-2026-0001", Module: publicLib, Fixed: "1.2.0"}, vulndbtest.Record{ID: "CORP-2026-0002", Module: teamLib})
	before := map[string]map[string]string{teamToken: observe(teamToken), "": observe("")}
	operatorBefore := observe(operatorToken)
	add(operatorToken, map[string][]string{
		"corp.example/a-hidden@v1.0.0": {publicLib, teamLib}, hiddenLib + "@v1.0.0": {publicLib}, hiddenLib + "@v1.1.0": {publicLib}, "z.example/hidden@v1.0.0": nil,
	}, vulndbtest.Record{ID: "CORP-2026-0003", Module: hiddenLib, Aliases: []string{"CVE-2026-0003"}}, vulndbtest.Record{ID: "GO-2026-0004", Module: "z.example/hidden"})
	operatorAfter := observe(operatorToken)

	for token, want := range before {
		for query, got := range observe(token) {
			if got != want[query] {
				t.Errorf("token %q, %s: the response changed from\n%s\nto\n%s", token, query, want[query], got)
			}
			for _, secret := range []string{"reader-", "member-", "127.0.0.1", "hidden"} {
				// A secret that is part of the query is allowed, because an error message may quote
				// the query.
				if !strings.Contains(query, secret) && strings.Contains(strings.ReplaceAll(got, "readers_hidden", ""), secret) {
					t.Errorf("token %q, %s: the response contains %q:\n%s", token, query, secret, got)
				}
			}
		}
	}

	checkEveryRouteHasResults(t, before[teamToken], operatorBefore, operatorAfter)
	checkOnlyPrivateRecordsNeedAToken(t, gateways)
}

// checkEveryRouteHasResults checks that each route returns results and that an admin sees the hidden
// modules. Otherwise, unchanged responses would prove nothing.
func checkEveryRouteHasResults(t *testing.T, team, operatorBefore, operatorAfter map[string]string) {
	t.Helper()
	for route, queries := range isolationQueries {
		query := route + "?" + queries[0]
		if !strings.Contains(team[query], publicLib) {
			t.Errorf("%s: the team does not see %s: %s", query, publicLib, team[query])
		}
		if operatorBefore[query] == operatorAfter[query] && !strings.HasSuffix(route, "rules/check") || !strings.Contains(operatorAfter[query], hiddenLib) {
			t.Errorf("%s: the admin does not see %s: %s", query, hiddenLib, operatorAfter[query])
		}
	}
	seen := strings.Join(slices.Collect(maps.Values(operatorAfter)), "")
	if !strings.Contains(seen, "reader-team") || !strings.Contains(seen, "member-one") {
		t.Error("the admin sees no reader names or no node IDs")
	}
}

func checkOnlyPrivateRecordsNeedAToken(t *testing.T, gateways []*harness.Process) {
	t.Helper()
	for _, g := range gateways {
		if status, _ := requestAs(t, g, "a-wrong-token-0000", http.MethodGet, "/-/vulndb/index/modules.json"); status != http.StatusUnauthorized {
			t.Errorf("got %d with a wrong token", status)
		}
		for token, want := range map[string]int{"": http.StatusNotFound, teamToken: http.StatusOK} {
			if status, _ := requestAs(t, g, token, http.MethodGet, "/-/vulndb/ID/GO-2026-0001.json"); status != http.StatusOK {
				t.Errorf("token %q: got %d for a public record", token, status)
			}
			if status, _ := requestAs(t, g, token, http.MethodGet, "/-/vulndb/ID/CORP-2026-0002.json"); status != want {
				t.Errorf("token %q: got %d for the team's record, want %d", token, status, want)
			}
			if status, body := requestAs(t, g, token, http.MethodGet, "/-/vulndb/index/modules.json"); status != http.StatusOK || strings.Contains(body, hiddenLib) {
				t.Errorf("token %q: got index %d %s", token, status, body)
			}
		}
	}
}
