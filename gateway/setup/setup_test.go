package setup_test

import (
	"html/template"
	"testing"

	"github.com/ringmod/ringmod/gateway/setup"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/config/patterns"
)

func TestVisiblePatternsNameOnlyWhatTheViewerMayRead(t *testing.T) {
	t.Parallel()
	const both = "git.example.com,*.corp.example.com/go"
	for _, tt := range []struct{ private, include, exclude, want string }{
		{both, "*", "", both},
		{both, "", "", ""},
		{both, "*", both, ""},
		{both, "*", "git.example.com", "*.corp.example.com/go"},
		{both, "git.example.com/team,github.com", "", "git.example.com/team"},
		{both, "a.corp.example.com", "", "a.corp.example.com/go"},
		{both, "*,git.example.com", "", both},
		{"git[12].example.com", "*", "", "git[12].example.com"},
		{"git[12].example.com", "*", "git[12].example.com", ""},
		{"none", "*", "", ""},
		{"", "*", "", ""},
	} {
		v := viewer.Viewer{Read: []patterns.Set{{Include: tt.include, Exclude: tt.exclude}}}
		if got := setup.VisiblePatterns(tt.private, v); got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestQuoteProtectsShellSyntax(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{"A=https://a.b:1/c": "A=https://a.b:1/c", "A=*.b,c": "'A=*.b,c'", "a$(b)c": "'a$(b)c'", "a'b": `'a'\''b'`} {
		if got := setup.Quote(text); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func TestMarkupEscapesTextAndCode(t *testing.T) {
	t.Parallel()
	if got, want := setup.Markup("<a> `<b>` `<c>"), template.HTML("&lt;a&gt; <code>&lt;b&gt;</code> `&lt;c&gt;"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestStepsNameOneFallbackThatCanReceiveTheToken(t *testing.T) {
	t.Parallel()
	steps := setup.Info{
		Address: setup.Address{Scheme: "https", Host: "near.test"}, Tokens: true,
		Gateways: []string{"https://near.test/", "http://plain.test", "https://far.test:8443/go", "https://third.test"},
	}.Steps()[2:] // after those for ringmod login
	for i, want := range []string{
		"go env -w 'GOPROXY=https://near.test|https://far.test:8443/go'",
		"machine near.test login token password TOKEN\nmachine far.test:8443 login token password TOKEN",
	} {
		if got := steps[i].Command; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
