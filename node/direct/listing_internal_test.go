package direct

import (
	"testing"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/credentials"
)

func TestCloneIsSharedOnlyForTheSameRepositoryAndCredentials(t *testing.T) {
	t.Parallel()
	key := func(module, pattern, vcs, url string) string {
		r := request{target: target.Target{Path: module}, entry: credentials.Entry{Pattern: pattern}}
		var loc location
		loc.VCS, loc.URL = vcs, url
		return r.repositoryKey(loc)
	}
	const url = "https://git.test/secret"
	private := key("corp.test/a", "corp.test", "git", url)
	if got := key("corp.test/b", "corp.test", "git", url); got != private {
		t.Errorf("two modules of one repository have the keys %q and %q", got, private)
	}
	for name, got := range map[string]string{
		"no credentials":     key("other.test/a", "", "git", url),
		"other credentials":  key("other.test/a", "other.test", "git", url),
		"another VCS":        key("corp.test/a", "corp.test", "hg", url),
		"another repository": key("corp.test/a", "corp.test", "git", url+"2"),
	} {
		if got == private {
			t.Errorf("a request with %s shares the key %q", name, got)
		}
	}
}
