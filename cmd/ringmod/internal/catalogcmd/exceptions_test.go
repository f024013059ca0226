package catalogcmd

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/policy"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func exceptions(t *testing.T) *policy.Rules {
	t.Helper()
	rules, err := policy.Parse([]byte(`rules: []
exceptions:
- {modules: a.test/a, versions: "<v1.5.0", advisories: [cve-2026-1, MAL-1], reason: not called, expires: 2999-01-31}
- {modules: a.test/b, reason: any record, expires: 2999-01-31}
- {modules: a.test/c, reason: too late, expires: 2020-01-31}
`))
	if err != nil {
		t.Fatal(err)
	}
	return rules
}

func TestExceptionsAcceptOnlyTheFindingsThatTheyCover(t *testing.T) {
	t.Parallel()
	alias := []string{"CVE-2026-1"}
	for name, tt := range map[string]struct {
		finding *ringmodv1.VulnFinding
		reason  string
		expires string
	}{
		"alias":             {&ringmodv1.VulnFinding{Module: "a.test/a", Version: "v1.0.0", Id: "GO-1", Aliases: alias}, "not called", "2999-02-01"},
		"other record":      {&ringmodv1.VulnFinding{Module: "a.test/a", Version: "v1.0.0", Id: "GO-2"}, "", ""},
		"other version":     {&ringmodv1.VulnFinding{Module: "a.test/a", Version: "v1.5.0", Id: "GO-1", Aliases: alias}, "", ""},
		"other module":      {&ringmodv1.VulnFinding{Module: "a.test/d", Version: "v1.0.0", Id: "GO-1", Aliases: alias}, "", ""},
		"any record":        {&ringmodv1.VulnFinding{Module: "a.test/b", Version: "v1.0.0", Id: "GO-2"}, "any record", "2999-02-01"},
		"listed malware":    {&ringmodv1.VulnFinding{Module: "a.test/a", Version: "v1.0.0", Id: "MAL-1", Malware: true}, "not called", "2999-02-01"},
		"unlisted malware":  {&ringmodv1.VulnFinding{Module: "a.test/b", Version: "v1.0.0", Id: "GO-3", Malware: true}, "", ""},
		"expired":           {&ringmodv1.VulnFinding{Module: "a.test/c", Version: "v1.0.0", Id: "GO-2"}, "", "2020-02-01"},
		"set by the server": {&ringmodv1.VulnFinding{Module: "a.test/d", Version: "v1.0.0", Id: "GO-2", Accepted: true, ExceptionReason: "x"}, "", ""},
	} {
		f := tt.finding
		open := applyExceptions([]*ringmodv1.VulnFinding{f}, exceptions(t), time.Now())
		if accepted := tt.reason != ""; f.GetAccepted() != accepted || (open == 0) != accepted || f.GetExceptionReason() != tt.reason || day(f.GetExceptionExpires()) != tt.expires {
			t.Errorf("%s: got %d, %v", name, open, f)
		}
	}
}

func TestAcceptedFindingIsShownAndDoesNotHideOtherFailures(t *testing.T) {
	t.Parallel()
	accepted := &ringmodv1.VulnFinding{Module: "a.test/b", Version: "v1.0.0", Id: "GO-1"}
	expired := &ringmodv1.VulnFinding{Module: "a.test/c", Version: "v1.0.0", Id: "GO-2"}
	for want, node := range map[error]*fakeNode{
		nil:                 {findings: []*ringmodv1.VulnFinding{accepted}},
		coverage.ErrPartial: {findings: []*ringmodv1.VulnFinding{accepted}, partial: true},
		ErrFindings:         {findings: []*ringmodv1.VulnFinding{accepted, expired}},
	} {
		for format, expires := range map[string]string{"table": "2999-01-31", "json": "2999-02-01T00:00:00Z", "csv": "2999-02-01T00:00:00Z"} {
			c, out := node.client(t)
			c.JSON, c.CSV = format == "json", format == "csv"
			err := c.Vuln(t.Context(), nil, nil, VulnOptions{Rules: exceptions(t)})
			if text := out.String(); !errors.Is(err, want) || !strings.Contains(text, "any record") || !strings.Contains(text, expires) {
				t.Errorf("%s: got %v, want %v:\n%s", format, err, want, text)
			}
		}
	}
}
