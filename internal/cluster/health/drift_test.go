package health_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// judgeReports returns the verdict, codes and subjects for nodes and gateways g1, g2, … whose reports have the given fields.
func judgeReports(t *testing.T, nodes string, gateways ...string) string {
	t.Helper()
	merge := func(into proto.Message, text string) {
		fields := into.ProtoReflect().New().Interface()
		if err := prototext.Unmarshal([]byte(strings.ReplaceAll(text, "RECENT", "unchanged_for{seconds:25}")), fields); err != nil {
			t.Fatal(err)
		}
		proto.Merge(into, fields)
	}
	r := healthtest.Healthy()
	for _, m := range r.GetMembers() {
		merge(m.GetReport(), nodes)
		m.Report.Gateways = nil
		for i, text := range gateways {
			g := &ringmodv1.GatewayReport{Id: "g" + string(rune('1'+i)), Region: "eu", Nodes: 4, Age: durationpb.New(4 * time.Second)}
			merge(g, text)
			m.Report.Gateways = append(m.Report.Gateways, g)
		}
	}
	if text := health.JudgeRestricted(r, healthtest.Now).String(); strings.Contains(text, "secret") {
		t.Errorf("a restricted reader sees an error: %s", text)
	}
	h := health.Judge(r, healthtest.Now)
	got := strings.TrimPrefix(h.GetVerdict().String(), "HEALTH_VERDICT_")
	for _, reason := range h.GetReasons() {
		got = strings.TrimSpace(got + " " + reason.GetCode() + " " + reason.GetSubject())
	}
	return got
}

func TestUnintendedDifferencesAndFailuresNameTheGateway(t *testing.T) {
	t.Parallel()
	const (
		own, intended = " settings{own_tokens:true}", " settings{own_tokens:true own_rules:true intended:true}"
		a, b, open    = "tokens{digest:'a'}" + own, "tokens{digest:'b'}" + own, "tokens{} settings{}"
	)
	for name, tt := range map[string]struct {
		gateways []string
		want     string
	}{
		"equal":                          {[]string{a, a}, "OK"},
		"all open or old":                {[]string{open, open, ""}, "OK"},
		"minority":                       {[]string{a, b, b}, "DEGRADED tokens-differ g1"},
		"own file overrides the cluster": {[]string{a, "tokens{digest:'b'} settings{}"}, "DEGRADED tokens-differ g1"},
		"rollout":                        {[]string{a, "tokens{digest:'b' RECENT}" + own}, "OK tokens-differ g2"},
		"end of the rollout":             {[]string{a, "tokens{digest:'b' unchanged_for{seconds:26}}" + own}, "DEGRADED tokens-differ g2"},
		"third gateway restarts":         {[]string{a, b, "tokens{digest:'a' RECENT}" + own}, "DEGRADED tokens-differ g2"},
		"open gateway starts":            {[]string{"tokens{digest:'a' RECENT}" + own, "tokens{RECENT}"}, "DEGRADED gateway-open g2"},
		"first cluster tokens":           {[]string{"tokens{digest:'a' RECENT} settings{}", open}, "OK gateway-open g2"},
		"open despite cluster tokens":    {[]string{"tokens{digest:'a'} settings{}", open}, "DEGRADED gateway-open g2"},
		"waiting for the settings":       {[]string{a + " rules{digest:'r'}", "tokens{} rules{} settings{unknown:true RECENT}"}, "OK"},
		"intentionally open":             {[]string{a + " rules{digest:'r'}", "tokens{} rules{} settings{intended:true}"}, "OK"},
		"intentionally protected":        {[]string{open, "tokens{digest:'b'} rules{digest:'r'}" + intended}, "OK"},
		"intent covers one gateway":      {[]string{a, b, "tokens{digest:'b'}" + intended}, "DEGRADED tokens-differ g2"},
		"intent covers no failure":       {[]string{a, "tokens{digest:'b' error:'secret'}" + intended}, "DEGRADED tokens-invalid g2"},
		"failure hides no open gateway":  {[]string{"tokens{digest:'a' error:'secret'}", open}, "DEGRADED tokens-invalid g1 gateway-open g2"},
		"issuer":                         {[]string{a, "tokens{digest:'a' issuers{name:'i' error:'secret'}}"}, "DEGRADED issuer-down g2"},
		"other file":                     {[]string{"", "reload_failures{name:'--tls-cert' error:'secret'}"}, "DEGRADED reload-failed g2"},
	} {
		if got := judgeReports(t, "", tt.gateways...); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestMembersWithoutTheNewestSettingsAreReportedAfterARollout(t *testing.T) {
	t.Parallel()
	const (
		none, first, second = "settings{}", "settings{number:1 current:10}", "settings{number:2 current:20}"
		applied, restored   = "settings{number:2 current:20 RECENT}", "settings{number:1 current:10 restored:true}"
		conflict            = "settings{number:1 current:[10,11]}"
		nodesDiffer         = "DEGRADED cluster-settings-differ"
		gateway             = nodesDiffer + " g1"
	)
	for name, tt := range map[string]struct{ nodes, gateway, want string }{
		"equal":                    {second, second, "OK"},
		"upgrade without settings": {none, "", "OK"},
		"old nodes":                {"", first, nodesDiffer},
		"behind":                   {second, first, gateway},
		"behind despite intent":    {second, "settings{intended:true}", gateway},
		"majority behind":          {first, second, nodesDiffer},
		"same number":              {second, "settings{number:2 current:19}", gateway},
		"rollout":                  {applied, first, "OK"},
		"starting":                 {second, "settings{unknown:true RECENT}", "OK"},
		"unknown":                  {none, "settings{unknown:true}", "FAILING cluster-settings-differ g1"},
		"unusable since the start": {second, "settings{unknown:true error:'secret' RECENT}", "FAILING cluster-settings-differ g1"},
		"unknown, but not needed":  {none, "settings{unknown:true own_tokens:true own_rules:true}", gateway},
		"error":                    {applied, "settings{number:2 current:20 error:'secret' RECENT}", gateway},
		"conflict":                 {conflict, "settings{number:1 current:[11,10]}", "DEGRADED settings-conflict"},
		"conflict resolved":        {applied, conflict, "OK"},
		"merged":                   {"settings{number:1 current:[10,11] merged:true}", "settings{number:1 current:[10,11] merged:true}", "OK"},
		"waiting for tokens":       {none, "settings{requires_tokens:true RECENT}", "FAILING settings-missing g1"},
		"waiting for rules":        {second, "settings{number:2 current:20 requires_rules:true}", "FAILING settings-missing g1"},
		"tokens are on their way":  {"settings{number:2 current:20 has_tokens:true}", "settings{requires_tokens:true RECENT}", "OK"},
		"nodes lost the tokens":    {none, "settings{number:1 current:10 has_tokens:true expires:true}", "FAILING settings-missing g1"},
		"nodes have just started":  {"settings{RECENT}", "settings{number:1 current:10 has_tokens:true expires:true}", "OK"},
		"restore confirmed":        {applied, restored, "OK"},
		"restore behind a gateway": {restored, second, "DEGRADED settings-restored cluster-settings-differ"},
	} {
		if got := judgeReports(t, tt.nodes, tt.gateway); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
