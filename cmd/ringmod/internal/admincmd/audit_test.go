package admincmd

import (
	"math"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestAuditPrintsFindingsAndNodeFailures(t *testing.T) {
	t.Parallel()
	finding := func(version, newCommit string) *ringmodv1.AuditFinding {
		return &ringmodv1.AuditFinding{
			Target: "example.com/m/@v/" + version + ".info", Module: &ringmodv1.ModuleVersion{Path: "example.com/m", Version: version},
			OldCommit: "0123456789abcdef", NewCommit: newCommit, Source: "proxy\x1b.test", FirstSeenAge: durationpb.New(time.Hour), Uses: math.NaN(),
		}
	}
	closed := finding("v1.1.0", "")
	closed.ClosedAge = durationpb.New(time.Minute)
	done := func(id string, f ...*ringmodv1.AuditFinding) *ringmodv1.AuditResponse {
		return &ringmodv1.AuditResponse{NodeId: id, Findings: f, Done: true, Looked: 3, Total: 3}
	}
	upstreamFailed := done("n1")
	upstreamFailed.Troubled, upstreamFailed.Trouble = 2, "connection refused"
	for _, tt := range []struct {
		name      string
		responses []*ringmodv1.AuditResponse
		out       []string
		err       string
	}{
		{"no findings", []*ringmodv1.AuditResponse{done("n1")}, []string{"No upstream changes"}, ""},
		{
			"moved, deleted and restored",
			[]*ringmodv1.AuditResponse{done("n1", finding("v1.0.0", "fedcba9876543210"), closed), done("n2", finding("v1.2.0", ""))},
			[]string{"example.com/m  v1.0.0   moved    0123456789ab   fedcba987654     1h ago", "deleted", "v1.1.0 matches upstream again", "2 versions have changed"},
			"",
		},
		{
			"module resolves to another repository",
			[]*ringmodv1.AuditResponse{done("n1", finding("", "https://code.example.com/fork"))},
			[]string{"example.com/m RESOLVES TO A DIFFERENT REPOSITORY, https://code.example.com/fork, previously 0123456789abcdef"},
			"",
		},
		{
			"module no longer resolves",
			[]*ringmodv1.AuditResponse{done("n1", finding("", ""))},
			[]string{"example.com/m NO LONGER RESOLVES to a repository, previously 0123456789abcdef"},
			"",
		},
		{"same finding on two nodes", []*ringmodv1.AuditResponse{done("n1", finding("v1.0.0", "")), done("n2", finding("v1.0.0", ""))}, []string{"1 version has changed"}, ""},
		{
			"node did not respond",
			[]*ringmodv1.AuditResponse{done("n1"), {NodeId: "n2", Done: true, Error: &ringmodv1.ErrorDetail{Text: "no response"}}},
			nil, "n2 did not respond: no response",
		},
		{
			"node timed out",
			[]*ringmodv1.AuditResponse{{NodeId: "n2", Done: true, Error: &ringmodv1.ErrorDetail{Reason: ringmodv1.Reason_REASON_UPSTREAM_SLOW, Text: "no response within 2s"}}},
			nil, "n2 did not respond in time",
		},
		{"node did not finish", []*ringmodv1.AuditResponse{{NodeId: "n1"}}, nil, "n1 did not finish"},
		{"upstream unreachable", []*ringmodv1.AuditResponse{upstreamFailed}, nil, "n1 failed to check 2 versions upstream; last error: connection refused"},
		{"no node", nil, nil, "the cluster has no nodes"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			for _, isJSON := range []bool{false, true} {
				var out, progress strings.Builder
				v := &auditView{json: isJSON, out: &out, nodes: map[string]*ringmodv1.AuditResponse{}}
				if !isJSON {
					v.progress = Progress{out: &progress}
				}
				for _, r := range tt.responses {
					if err := v.show(r); err != nil {
						t.Fatal(err)
					}
				}
				wantError(t, v.finish(), tt.err)
				if isJSON {
					wantJSON(t, out.String())
					continue
				}
				if tt.err != "" && out.Len() > 0 {
					t.Errorf("an incomplete audit without findings printed %q", &out)
				}
				for _, want := range tt.out {
					if !strings.Contains(out.String(), want) || strings.Contains(out.String(), "\x1b") {
						t.Errorf("printed %q, want %q", &out, want)
					}
				}
			}
		})
	}
}

func TestAuditAcceptsOnlyModulePathsWithoutVersions(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"":                             "",
		"example.com/M|example.com/n/": "example.com/M example.com/n",
		"https://github.com/acme/lib":  "github.com/acme/lib",
		"example.com/...":              "example.com/...",
		"example.com/m/@v/list":        "example.com/m",
	} {
		if got, err := Modules(strings.FieldsFunc(args, func(r rune) bool { return r == '|' })); err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, %v, want %q", args, got, err, want)
		}
	}
	for _, arg := range []string{"m@v1.0.0", "example.com/m@v1.0.0", "../m", "-x/y", "", "sumdb/sum.golang.org/latest"} {
		if got, err := Modules([]string{arg}); err == nil {
			t.Errorf("%q was accepted as %q", arg, got)
		}
	}
}

func TestExplainReportsDeprecationsAndRetractions(t *testing.T) {
	t.Parallel()
	retracted := []*ringmodv1.Retraction{{Low: "v1.0.0", High: "v1.2.0", Rationale: "loses data."}}
	for _, tt := range []struct {
		subject string
		advice  *ringmodv1.Advice
		want    string
	}{
		{"example.com/m/@v/v1.0.0.zip", nil, ""},
		{"example.com/m", &ringmodv1.Advice{}, "Retractions are unknown: the version list is not cached"},
		{"example.com/m", &ringmodv1.Advice{Latest: "v1.3.0"}, "Retractions are unknown: the go.mod of the latest version, v1.3.0, is not cached or cannot be parsed"},
		{"example.com/m", &ringmodv1.Advice{Latest: "v1.3.0", Known: true}, ""},
		{"example.com/m", &ringmodv1.Advice{Latest: "v1.3.0", Known: true, Deprecated: "use v2."}, "DEPRECATED by the go.mod of v1.3.0: use v2"},
		{"example.com/m", &ringmodv1.Advice{Latest: "v1.3.0", Known: true, Retractions: retracted}, "v1.0.0 to v1.2.0 RETRACTED by the go.mod of v1.3.0: loses data"},
		{"example.com/m@v1.1.0", &ringmodv1.Advice{Latest: "v1.3.0", Known: true, Retractions: retracted}, "v1.1.0 (in v1.0.0 to v1.2.0) RETRACTED by the go.mod of v1.3.0: loses data"},
	} {
		if got := strings.Join(advisories(tt.subject, &ringmodv1.ExplainResponse{Advice: tt.advice}), "|"); got != tt.want {
			t.Errorf("%s, %v: got %q, want %q", tt.subject, tt.advice, got, tt.want)
		}
	}
}
