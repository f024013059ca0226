package direct

import (
	"strings"
	"testing"

	"github.com/ringmod/ringmod/node/credentials"
)

func TestWithheldSecretIsExplainedByTheSettingThatWithheldIt(t *testing.T) {
	t.Parallel()
	token := credentials.Entry{Password: "secret", Hosts: []string{"a.test"}}
	key := credentials.Entry{SSHKey: "secret", Hosts: []string{"a.test"}, SSHHost: "a.test:2222"}
	prompt := func(place string) hostError {
		return hostError{url: "https://a.test/m", output: "fatal: could not read Username for '" + place + "': terminal prompts disabled"}
	}
	overSSHTo := func(host string) hostError {
		return hostError{output: "git@" + host + ": Permission denied (publickey).\n" + overSSH}
	}
	for name, tt := range map[string]struct {
		entry   credentials.Entry
		failure hostError
		want    string
	}{
		"listed host":        {token, prompt("https://a.test"), ""},
		"default port":       {token, prompt("https://A.test:443"), ""},
		"redirect":           {token, prompt("https://b.test"), `"host"`},
		"another port":       {token, prompt("https://a.test:8443"), `"host"`},
		"hidden repository":  {token, hostError{url: "https://b.test/m", anonymous: true}, `"host"`},
		"rewritten and sent": {token, hostError{url: "https://b.test/m", output: "Authentication failed for 'https://a.test/m'"}, ""},
		"go-import page":     {token, hostError{discovery: true, anonymousAt: "https://b.test"}, `"host"`},
		"plain HTTP":         {token, hostError{url: "http://a.test/m"}, "HTTPS"},
		"token over SSH":     {token, overSSHTo("a.test"), `"ssh-key"`},
		"key sent":           {key, overSSHTo("a.test"), ""},
		"key for other host": {key, overSSHTo("b.test"), `"ssh-host"`},
		"key not applied":    {key, prompt("https://b.test"), `"host"`},
		"no entry":           {credentials.Entry{}, prompt("https://b.test"), ""},
	} {
		if got := whyWithheld(tt.entry, &tt.failure); (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
