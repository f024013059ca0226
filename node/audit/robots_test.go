package audit_test

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/audit"
	"github.com/ringmod/ringmod/node/direct"
	"github.com/ringmod/ringmod/test/harness/gitserver"
)

// newUpstream returns a real upstream client that fetches directly from s.
func newUpstream(t *testing.T, s *gitserver.Server) *upstream.Client {
	t.Helper()
	noDNS := func(context.Context, string) ([]string, error) { return nil, context.DeadlineExceeded }
	hosts := hostlimit.New(hostlimit.Config{})
	client, err := upstream.New(upstream.Config{
		List: "direct", Hosts: hosts,
		VCS: direct.New(direct.Config{Dir: t.TempDir(), Env: append(s.Env(), "PATH="+os.Getenv("PATH")), Hosts: hosts, LookupHost: noDNS}),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

func TestOnlyBackgroundAuditsObeyRobotsTxt(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		robots  string
		allowed bool
	}{
		"no robots.txt":        {"", true},
		"only ringmod allowed": {"User-agent: *\nDisallow: /\n\nUser-agent: ringmod\nAllow: /\n", true},
		"all disallowed":       {"User-agent: *\nDisallow: /\n", false},
		"ringmod disallowed":   {"User-agent: ringmod\nDisallow: /m\n", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := gitserver.New(t)
			s.Robots = test.robots
			commit := s.Repo("git.example.com/m").Commit(map[string]string{"go.mod": "module git.example.com/m\n"}, "v1.0.0")
			w := newFakeEnv(t)
			file := "git.example.com/m/@v/v1.0.0.info"
			w.cached[file] = strings.ReplaceAll(info("v1.0.0", commit), "https://example.com/m", "https://git.example.com/m.git")
			a := audit.New(audit.Config{Disk: w, Source: newUpstream(t, s), Mine: func(target.Target) bool { return true }, Rest: time.Nanosecond})
			count := func() (robots, others int) {
				for _, r := range s.Requests() {
					if r.Path == "/robots.txt" {
						robots++
					} else {
						others++
					}
				}
				return robots, others
			}
			for range 2 {
				if done := audit.AuditDue(a, t.Context(), time.Now().Add(2*audit.Period)); done != 1 || w.audited[file].IsZero() {
					t.Errorf("checked %d versions, last at %v", done, w.audited[file])
				}
			}
			robots, others := count()
			if robots != 1 || (others > 0) != test.allowed {
				t.Errorf("robots.txt was read %d times, want once; %d other requests, want some: %v", robots, others, test.allowed)
			}
			if p := w.auditNow(a); p.Looked != 1 || p.Troubled != 0 {
				t.Errorf("an operator's audit: %+v", p)
			}
			if _, after := count(); after <= others {
				t.Error("robots.txt blocked an operator's audit")
			}
			if len(w.findings) != 0 {
				t.Errorf("found %v", w.findings)
			}
		})
	}
}
