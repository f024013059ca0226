package rules_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/rules"
	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/config/patterns"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	denyOld = `rules: [{modules: a.example/lib, versions: "<v1.1.0", deny: Leaks.}]`
	minAge  = `rules: [{modules: "*", min-age: 7d}]`
	oldLib  = "a.example/lib v1.0.0\n"
)

// ages dates v1.9.0 of every module an hour ago, and all other versions a year ago.
type ages struct{}

func (ages) Ages(_ context.Context, q policy.AgeQuery) (all []policy.Age, err error) {
	if q.Path == "a.example/broken" {
		return nil, &cacheapi.Error{Reason: cacheapi.Broken, Source: "secret-node"}
	}
	for _, v := range q.Versions {
		since := time.Now().AddDate(-1, 0, 0)
		if v == "v1.9.0" {
			since = time.Now().Add(-time.Hour)
		}
		all = append(all, policy.Age{Since: since, Basis: policy.AgeFromTree})
	}
	return all, nil
}

func get(_ context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	text, ok := map[string]string{
		"a.example/lib/@v/list":       "v1.0.0\nv1.9.0\nv1.1.0\nv1.10.0-rc.1\n",
		"a.example/lib/@v/v1.9.0.mod": "module a.example/lib\nretract [v0.1.0, v1.0.0]\n",
		"a.example/lib/@v/v1.1.0.mod": "module a.example/lib\nrequire (\na.example/young v1.9.0\na.example/old v1.0.0\nhidden.example/m v1.9.0\n)\n",
	}[req.Target.String()]
	if !ok {
		return nil, &cacheapi.Error{Reason: cacheapi.NotFound}
	}
	return &cacheapi.Object{Size: -1, Body: io.NopCloser(strings.NewReader(text))}, nil
}

func writeRules(t *testing.T, text string) string {
	t.Helper()
	if text == "" {
		return ""
	}
	file := filepath.Join(t.TempDir(), "rules.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// gateway serves the API, without a vulnerability database, to a viewer who can read a.example.
func gateway(t *testing.T, text string) string {
	t.Helper()
	var asked sync.Map
	// No version has a license file. Its detection is pending at first, and fails for v1.9.0.
	licenses := func(_ context.Context, q policy.LicenseQuery) (*ringmodv1.GetLicensesResponse, error) {
		found := &ringmodv1.Licenses{Status: licensescan.None}
		if _, again := asked.LoadOrStore(q, true); !again {
			found.Status = licensescan.Pending
		} else if q.Version == "v1.9.0" {
			found.Status = licensescan.Failed
		}
		return &ringmodv1.GetLicensesResponse{Licenses: found}, nil
	}
	e, err := engine.New(engine.Config{File: writeRules(t, text), Ages: ages{}, Licenses: licenses})
	if err != nil {
		t.Fatal(err)
	}
	h := api.NewHandler(&api.Client{Policy: e, Get: get, VulnDB: func(context.Context) (*vulndb.Snapshot, error) { return nil, errors.New("disabled") }})
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Status", "ringmod")
		h.ServeHTTP(w, r.WithContext(viewer.NewContext(r.Context(), viewer.Viewer{Read: []patterns.Set{{Include: "a.example"}}})))
	}))
	t.Cleanup(s.Close)
	return s.URL
}

func check(t *testing.T, url, local, list string, json bool) (stdout, stderr string, err error) {
	t.Helper()
	var out, errOut bytes.Buffer
	c := &rules.Checker{File: writeRules(t, local)}
	c.Gateway, c.Token, c.JSON, c.Timeout, c.Out, c.ErrOut = url, "token", json, time.Minute, &out, &errOut
	err = c.Check(t.Context(), "-", strings.NewReader(list))
	return out.String(), errOut.String(), err
}

func TestVerdict(t *testing.T) {
	t.Parallel()
	const vulnerable = `rules: [{modules: "*", vulnerable: deny}]`
	const onlyMIT = `rules: [{modules: "*", licenses: MIT}]`
	var many strings.Builder
	for i := range 1500 {
		fmt.Fprintf(&many, "a.example/a%d v1.0.0\n", i)
	}
	for name, tt := range map[string]struct {
		gateway, local, list string
		want                 error
		decisions            int
	}{
		"allowed":                    {denyOld, "", "a.example/lib v1.1.0", nil, 0},
		"denied":                     {denyOld, "", oldLib, rules.ErrDenied, 1},
		"denied in a later batch":    {denyOld, "", many.String() + oldLib, rules.ErrDenied, 1},
		"only go.mod in go.sum":      {denyOld, "", "a.example/lib v1.0.0/go.mod h1:" + strings.Repeat("A", 43) + "=\n", coverage.ErrPartial, 0},
		"dry run":                    {strings.Replace(denyOld, "}", ", dry-run: true}", 1), "", oldLib, nil, 1},
		"exception":                  {denyOld + "\nexceptions: [{modules: a.example/lib, reason: Later., expires: 2099-01-01}]", "", oldLib, nil, 1},
		"local file replaces":        {denyOld, minAge, oldLib, nil, 0},
		"local file needs ages":      {"", minAge, "a.example/lib v1.9.0", rules.ErrDenied, 1},
		"local file needs licenses":  {"", onlyMIT, oldLib, rules.ErrDenied, 1},
		"failed detection":           {onlyMIT, "", "a.example/lib v1.9.0", coverage.ErrPartial, 1},
		"failed detection, dry run":  {strings.Replace(onlyMIT, "}", ", dry-run: true}", 1), "", "a.example/lib v1.9.0", coverage.ErrPartial, 1},
		"unreadable module":          {denyOld, "", "hidden.example/m v1.0.0", coverage.ErrPartial, 0},
		"denied and unreadable":      {denyOld, "", oldLib + "hidden.example/m v1.0.0", rules.ErrDenied, 1},
		"no database":                {vulnerable, "", oldLib, coverage.ErrPartial, 0},
		"no database for local file": {"", vulnerable, oldLib, coverage.ErrPartial, 0},
	} {
		out, _, err := check(t, gateway(t, tt.gateway), tt.local, tt.list, true)
		result := &ringmodv1.CheckRulesResponse{}
		if !errors.Is(err, tt.want) || protojson.Unmarshal([]byte(out), result) != nil || len(result.GetDecisions()) != tt.decisions {
			t.Errorf("%s: got %v and %s; want %v and %d decisions", name, err, out, tt.want, tt.decisions)
		}
	}
}

func TestCheckThatEvaluatesNothingFails(t *testing.T) {
	t.Parallel()
	if _, _, err := check(t, gateway(t, ""), "", oldLib, false); !errors.Is(err, coverage.ErrPartial) {
		t.Errorf("gateway without rules: got %v", err)
	}
	_, _, err := check(t, gateway(t, minAge), "", "a.example/broken v1.0.0", false)
	if e, ok := errors.AsType[*gatewayclient.APIError](err); !ok || e.Code != "unavailable" || strings.Contains(e.Message, "secret-node") {
		t.Errorf("ages unavailable: got %v", err)
	}
}

func TestOnlyStaticRulesWorkWithoutAGateway(t *testing.T) {
	t.Setenv("GOPROXY", "off")
	if _, _, err := check(t, "", denyOld, oldLib, false); !errors.Is(err, rules.ErrDenied) {
		t.Errorf("static rules: got %v", err)
	}
	if _, _, err := check(t, "", minAge, oldLib, false); !errors.Is(err, gatewayclient.ErrNoGateway) {
		t.Errorf("min-age: got %v", err)
	}
}

func TestHiddenRetractionsAndBlockedFixesAreReported(t *testing.T) {
	t.Parallel()
	url := gateway(t, strings.Replace(denyOld, "]", `, {modules: "*", min-age: 7d}]`, 1))
	out, _, _ := check(t, url, "", oldLib, true)
	r := &ringmodv1.CheckRulesResponse{}
	if err := protojson.Unmarshal([]byte(out), r); err != nil {
		t.Fatal(err)
	}
	if got := r.GetRetractions(); len(got) != 1 || got[0].GetVersion() != "v1.0.0" || got[0].GetDeclaredBy() != "v1.9.0" {
		t.Errorf("got the retractions %v", got)
	}
	if got := r.GetBlockedFixes(); len(got) != 1 || got[0].GetFix().GetVersion() != "v1.1.0" || got[0].GetRequirement().GetModule() != "a.example/young" {
		t.Errorf("got the blocked fixes %v", got)
	}
}

func TestEachBypassGetsAWarning(t *testing.T) { //nolint:paralleltest // it sets environment variables
	url, same, different := gateway(t, denyOld), gateway(t, denyOld), gateway(t, minAge)
	for _, tt := range []struct {
		proxy, noProxy string
		want           int
	}{
		{url + "/-/age/7d,direct", "other.example", 0},
		{url + "|direct", "none", 1},
		{url, "a.example", 1},
		{"direct", "none", 1},
		{url + "|" + same + "/,direct", "none", 0},
		{same + "|" + url, "none", 0},
		{url + "|" + same + "|direct", "none", 1},
		{url + "|" + different, "none", 1},
		{different + "|" + url, "none", 1},
		{url + "," + different, "none", 0},
	} {
		t.Setenv("GOPROXY", tt.proxy)
		t.Setenv("GONOPROXY", tt.noProxy)
		if _, stderr, _ := check(t, url, "", oldLib, false); strings.Count(stderr, "\n") != tt.want {
			t.Errorf("%+v: got %q", tt, stderr)
		}
	}
}

func TestResponseCannotControlTheTerminal(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Cache-Status", "ringmod")
		_, _ = io.WriteString(w, `{"has_rules":true,"decisions":[{"module":"\u001b[2J","denied":true,"message":"a\r\u001b[2J\n\u0007"}],"retractions":[{"module":"\u001b"}]}`)
	}))
	t.Cleanup(s.Close)
	out, _, err := check(t, s.URL, "", oldLib, false)
	if !errors.Is(err, rules.ErrDenied) || strings.ContainsFunc(out, func(r rune) bool { return r != '\n' && unicode.IsControl(r) }) {
		t.Errorf("got %v, %q", err, out)
	}
}

func TestEmptyRulesAndAFailedReloadAreReportedButPass(t *testing.T) {
	t.Parallel()
	out, _, err := check(t, gateway(t, "rules: []"), "", oldLib, true)
	r := &ringmodv1.CheckRulesResponse{}
	if err != nil || protojson.Unmarshal([]byte(out), r) != nil || !r.GetRulesEmpty() || r.GetReloadFailed() {
		t.Errorf("empty rules: got %v and %s", err, out)
	}
	synctest.Test(t, func(t *testing.T) {
		file := writeRules(t, denyOld)
		e, err := engine.New(engine.Config{File: file})
		if err = errors.Join(err, os.WriteFile(file, []byte("rules: [{secret: 1}]"), 0o600)); err != nil {
			t.Fatal(err)
		}
		for range 3 { // the file must settle
			time.Sleep(time.Minute)
			r, err = (&api.Client{Policy: e}).CheckRules(t.Context(), &ringmodv1.CheckRulesRequest{})
		}
		if err != nil || !r.GetReloadFailed() || r.GetRulesEmpty() || strings.Contains(r.String(), "secret") {
			t.Errorf("failed reload: got %v and %v", err, r)
		}
	})
}

func TestMissingProjectIsAUsageError(t *testing.T) {
	t.Parallel()
	err := (&rules.Checker{}).Check(t.Context(), filepath.Join(t.TempDir(), "go.mod"), nil)
	if _, ok := errors.AsType[*settings.UsageError](err); !ok {
		t.Errorf("got %v", err)
	}
}

func TestAdviceCoversTheLicensesOfAFixAndItsRequirements(t *testing.T) {
	t.Parallel()
	out, _, _ := check(t, gateway(t, strings.Replace(denyOld, "]", `, {modules: "*", licenses: MIT}]`, 1)), "", oldLib, true)
	result := &ringmodv1.CheckRulesResponse{}
	if err := protojson.Unmarshal([]byte(out), result); err != nil || len(result.GetBlockedFixes()) != 3 {
		t.Errorf("got %s, %v, want the fix and its two readable requirements", out, err)
	}
}

func TestAdviceNamesTheReplaceDirectiveThatSelectsADeniedVersion(t *testing.T) {
	t.Parallel()
	for directive, want := range map[string]bool{
		"": false,
		"replace a.example/lib => a.example/lib v1.0.0":   true,
		"replace a.example/other => a.example/lib v1.1.0": false,
	} {
		out, _, err := check(t, gateway(t, denyOld), "", "module app\ngo 1.22\nrequire "+oldLib+directive+"\n", false)
		if got := strings.Contains(out, "replace directive"); !errors.Is(err, rules.ErrDenied) || got != want {
			t.Errorf("%q: got %v and\n%s", directive, err, out)
		}
	}
}
