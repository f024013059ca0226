package admincmd

import (
	"context"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// exampleOf returns the example status for a health code.
func exampleOf(code string) *ringmodv1.StatusResponse {
	states := healthtest.States()
	return states[slices.IndexFunc(states, func(s healthtest.State) bool { return s.Name == code })].Status
}

// statusText sets the fields of r that a node computes, and returns the output for r.
func statusText(r *ringmodv1.StatusResponse, width int) string {
	var out strings.Builder
	r.Health = health.Judge(r, healthtest.Now)
	r.Rotations = health.Rotations(r)
	printStatus(&out, r, statusFormat{width: width})
	return out.String()
}

func lastLine(text string) string {
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	return lines[len(lines)-1]
}

// withNewArchiveFailure adds a problem whose own verdict is ok.
func withNewArchiveFailure(r *ringmodv1.StatusResponse) *ringmodv1.StatusResponse {
	for _, m := range r.GetMembers() {
		m.Report.Archive = &ringmodv1.ArchiveReport{Trouble: "read-only file system", TroubleAge: durationpb.New(9 * time.Second)}
	}
	return r
}

func TestLastLineHasTheOverallVerdictAndEveryCode(t *testing.T) {
	t.Parallel()
	states := append(healthtest.States(),
		healthtest.State{Name: "healthy, with advice", Status: healthtest.Healthy()},
		healthtest.State{Name: "only a notice", Status: withNewArchiveFailure(healthtest.Healthy())},
		healthtest.State{Name: "failing, with a notice", Status: withNewArchiveFailure(exampleOf("upstream-down"))})
	for _, state := range states {
		for _, width := range []int{0, 40} {
			last, h := lastLine(statusText(state.Status, width)), state.Status.GetHealth()
			if !strings.HasPrefix(last, verdictLabel(h.GetVerdict(), width)) {
				t.Errorf("%s, width %d: got %q, want %v", state.Name, width, last, h.GetVerdict())
			}
			for _, reason := range h.GetReasons() {
				if !strings.Contains(last, reason.GetCode()) {
					t.Errorf("%s, width %d: %q lacks %s", state.Name, width, last, reason.GetCode())
				}
			}
		}
	}
}

// firstPage keeps what is written to it, and then ends the watch.
type firstPage struct {
	text string
	stop context.CancelFunc
}

func (p *firstPage) Write(data []byte) (int, error) {
	p.text += string(data)
	p.stop()
	return len(data), nil
}

func TestWatchEndsWithFailingIfNoMemberResponds(t *testing.T) {
	t.Parallel()
	silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	page := &firstPage{stop: stop}
	c := &Client{Addr: silent.Addr().String(), Timeout: time.Millisecond, Out: page}
	if err := c.Watch(ctx, false); err != nil || !strings.HasPrefix(lastLine(page.text), "failing ") {
		t.Errorf("got %v and\n%s", err, page.text)
	}
}

func TestProblemWithTheVerdictOKIsMarkedAsNewOrEnded(t *testing.T) {
	t.Parallel()
	ended := healthtest.Healthy()
	g := ended.GetMembers()[0].GetReport().GetGateways()[0]
	g.Failures, g.LastErrorAge = g.GetRequests(), durationpb.New(4*time.Minute)
	for label, r := range map[string]*ringmodv1.StatusResponse{"New": withNewArchiveFailure(exampleOf("upstream-down")), "Ended": ended} {
		if got := statusText(r, 0); !strings.Contains(got, "\nok        "+label+": ") {
			t.Errorf("no entry is marked %s in\n%s", label, got)
		}
	}
}

func TestProblemShowsOnlyThePartsThatItInvolves(t *testing.T) {
	t.Parallel()
	const capacity, traffic, keys = "\nCAPACITY ", "\ntraffic ", "\ncluster key: "
	for code, want := range map[string][]string{
		"":                  {capacity, traffic},
		"upstream-down":     nil,
		"node-down":         nil,
		"capacity-low":      {capacity},
		"evicting-early":    {capacity, traffic},
		"member-locked-out": {keys},
	} {
		r := healthtest.AfterAMonth()
		healthtest.SetKeys(r, "1", "e")
		r.Rotations = health.Rotations(r)
		r.Health = &ringmodv1.Health{Verdict: verdictOK}
		if code != "" {
			r.Health = health.Judge(exampleOf(code), healthtest.Now)
		}
		var out, verbose strings.Builder
		printStatus(&out, r, statusFormat{})
		printStatus(&verbose, r, statusFormat{verbose: true})
		for _, part := range []string{capacity, traffic, keys} {
			if !strings.Contains(verbose.String(), part) {
				t.Errorf("%q: --verbose omits %q", code, part)
			}
			if got := strings.Contains(out.String(), part); got != slices.Contains(want, part) {
				t.Errorf("%q: %q is shown: %v", code, part, got)
			}
		}
	}
}

func TestOptionalPartsDependOnCodesThatExist(t *testing.T) {
	t.Parallel()
	for _, code := range slices.Concat(capacityCodes, trafficCodes, keyCodes) {
		if !slices.Contains(health.Codes(), code) {
			t.Errorf("%s is not a health code", code)
		}
	}
}

func TestRotationInProgressIsShownDuringAnyProblem(t *testing.T) {
	t.Parallel()
	r := exampleOf("upstream-down")
	healthtest.SetKeys(r, "12", "ef")
	if got := statusText(r, 0); !strings.Contains(got, r.GetRotations()[0].GetAdvice()) || !strings.Contains(got, " IN USE") {
		t.Errorf("got\n%s", got)
	}
}

func TestHostHasOneRowWithItsWorstStateAndAllRequests(t *testing.T) {
	t.Parallel()
	const up, down = ringmodv1.HostState_HOST_STATE_OK, ringmodv1.HostState_HOST_STATE_DOWN
	type hosts = []*ringmodv1.HostReport
	errorsOf := func(source string) []*ringmodv1.SourceProblem {
		return []*ringmodv1.SourceProblem{{Source: source, Kind: ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ERRORS}}
	}
	for name, test := range map[string]struct {
		hosts    hosts
		problems []*ringmodv1.SourceProblem
		verdict  ringmodv1.HealthVerdict
		want     []string // the host, state and requests of each row
	}{
		"default ports": {
			hosts: hosts{{Host: "git.test", State: up}, {Host: "git.test:443", State: down}, {Host: "git.test:80", State: up}, {Host: "Git.test.:22", State: up}},
			want:  []string{"git.test DOWN 4"},
		},
		"only SSH":        {hosts: hosts{{Host: "git.test", State: up}, {Host: "git.test:443", State: down}}, verdict: verdictOK, want: []string{"git.test up 1"}},
		"another service": {hosts: hosts{{Host: "git.test", State: up}, {Host: "git.test:8443", State: down}}, want: []string{"git.test:8443 DOWN 1", "git.test up 1"}},
		"IPv6":            {hosts: hosts{{Host: "::1"}, {Host: "[::1]"}, {Host: "[::1]:443"}, {Host: "[::1]:9000"}}, want: []string{"::1 up 3", "[::1]:9000 up 1"}},
		"git fails":       {hosts: hosts{{Host: "git.test"}, {Host: "git.test:443"}}, problems: errorsOf("git.test"), want: []string{"git.test FAILING 2"}},
		"pages fail":      {hosts: hosts{{Host: "git.test"}, {Host: "git.test:443"}}, problems: errorsOf("git.test:443"), want: []string{"git.test FAILING 2"}},
		"git is unused":   {hosts: hosts{{Host: "git.test", NoResponse: true}, {Host: "git.test:443"}}, want: []string{"git.test up 2"}},
		"only pages respond": {
			hosts: hosts{{Host: "git.test", NoResponse: true, LastError: "timeout", LastErrorAge: &durationpb.Duration{}}, {Host: "git.test:443"}},
			want:  []string{"git.test NO RESPONSE 2"},
		},
	} {
		for _, h := range test.hosts {
			h.Requests = 1
		}
		r := &ringmodv1.StatusResponse{Members: []*ringmodv1.MemberStatus{{Report: &ringmodv1.MemberReport{Hosts: test.hosts, SourceProblems: test.problems}}}}
		r.Health = &ringmodv1.Health{Verdict: test.verdict}
		before := proto.CloneOf(r)
		var got []string
		for _, row := range (*hostsTable(r))[1:] {
			got = append(got, strings.Join(row[:3], " "))
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
		if !proto.Equal(r, before) {
			t.Errorf("%s: the response was changed", name)
		}
	}
}
