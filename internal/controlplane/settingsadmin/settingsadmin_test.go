package settingsadmin

import (
	"fmt"
	"strings"
	"testing"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestInvalidRequestsAreRefusedWithoutQuotingSecrets(t *testing.T) {
	t.Parallel()
	for _, req := range []*ringmodv1.ApplySettingsRequest{
		{Tokens: new("ci hunter2 *")},
		{Tokens: new("# nothing")},
		{Tokens: new("block email=leaver@example.com *")},
		{Tokens: new("ci ${hunter2_ci_token} *")},
		{Tokens: new("ci sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855 *")},
		{Tokens: new("sign-in oidc:https://id.test client=c web-secret=env:hunter2\ndev oidc:https://id.test * group=dev")},
		{Rules: new("rulez: []")},
		{Urls: new("https://a.test,http://b.test")},
		{Urls: new("https://me:hunter2@a.test")},
		{Urls: new("/")},
		{Reason: strings.Repeat("x", maxText+1)},
	} {
		if err := Normalize(req); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%v: got %v", req, err)
		}
	}
}

func TestChangedSecretsAreReportedButNotShown(t *testing.T) {
	t.Parallel()
	revision := func(secret string) *ringmodv1.SettingsRevision {
		req := &ringmodv1.ApplySettingsRequest{Tokens: new(fmt.Sprintf(
			"sign-in oidc:https://id.test client=c web-secret=%s\ndev oidc:https://id.test * group=dev\nci %[1]s * # %[1]s\n", secret))}
		if err := Normalize(req); err != nil {
			t.Fatal(err)
		}
		return &ringmodv1.SettingsRevision{Tokens: req.GetTokens()}
	}
	got := describe(revision("hunter2-0123456789"), revision("hunter3-0123456789"))
	if len(got) != 4 || strings.Contains(fmt.Sprint(got), "hunter") {
		t.Errorf("got %q", got)
	}
}

func TestOnlyAnonymousAccessToPrivateModulesCausesAWarning(t *testing.T) {
	t.Parallel()
	for tokens, want := range map[string]int{"": 0, "anyone - *,!git.example.com\n": 0, "anyone - *\n": 0, "ci ci-JX2wq5bTdcqHmS *\nanyone - *\n": 1} {
		if got := privateWarnings(tokens, "git.example.com"); len(got) != want {
			t.Errorf("%q: got %q", tokens, got)
		}
	}
}
