package settingsadmin

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestMemberConfirmsOnlyIfItUsesTheRevision(t *testing.T) {
	t.Parallel()
	type summary = ringmodv1.SettingsSummary
	history := revisions.History{{Id: 3, Tokens: "other", Replaces: []uint64{1}}, {Id: 2, Tokens: "new", Replaces: []uint64{1}}, {Id: 1, Tokens: "new"}}
	ours, key := []uint64{2}, []uint64{9}
	for has, want := range map[*summary]string{
		nil:                               "OLD_RELEASE",
		{Keys: key}:                       "UNSPECIFIED",
		{Current: []uint64{1}, Keys: key}: "UNSPECIFIED",
		{Current: ours}:                   "UNSPECIFIED",
		{Current: ours, Keys: key}:        "CONFIRMED",
		{Current: ours, Keys: key, OwnRules: true}:                  "CONFIRMED",
		{Current: ours, Keys: key, OwnTokens: true}:                 "OWN_FILE",
		{Current: ours, Keys: key, OwnTokens: true, Intended: true}: "INTENDED",
		{Current: ours, Keys: key, Error: "disk full"}:              "FAILED",
		{Current: []uint64{3}, Keys: key}:                           "CONFLICT",
		{Current: []uint64{2, 7}, Keys: key}:                        "CONFLICT",
	} {
		if got := (goal{history[1], key[0]}).judge(history, has); got.String() != "SETTINGS_RESULT_"+want {
			t.Errorf("%v: got %v, want %s", has, got, want)
		}
	}
}

func TestInvalidRequestsAreRefusedWithoutQuotingSecrets(t *testing.T) {
	t.Parallel()
	for _, req := range []*ringmodv1.ApplySettingsRequest{
		{Tokens: new("ci hunter2 *")},
		{Tokens: new("# nothing")},
		{Tokens: new("block email=leaver@example.com *")},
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
