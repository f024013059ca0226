package direct

import (
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/credentials"
)

func TestCloneIsSharedOnlyForTheSameRepositoryAndCredentials(t *testing.T) {
	t.Parallel()
	key := func(module, pattern, vcs, url string) string {
		r := request{target: target.Target{Path: module}, entry: credentials.Entry{Pattern: pattern}, access: &access{private: module != "public.test/a"}}
		var loc location
		loc.VCS, loc.URL = vcs, url
		return r.repositoryKey(loc)
	}
	const url = "https://git.test/secret"
	private := key("corp.test/a", "corp.test", "git", url)
	if got := key("corp.test/b", "corp.test", "git", url); got != private {
		t.Errorf("two modules of one repository have the keys %q and %q", got, private)
	}
	if got := key("public.test/a", "", "git", url); got == key("other.test/a", "", "git", url) {
		t.Errorf("a public name shares the key %q with a private one", got)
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

func TestBackgroundWorkReusesAListingForAsLongAsAnyClientWould(t *testing.T) {
	t.Parallel()
	var rs repositories
	repo, _, _ := rs.use("key", "example.com/mono/a", false)
	rs.noteListing(repo, listing{large: true}, 100*time.Millisecond)
	for isBackground, want := range map[bool]time.Duration{false: minListingReuse, true: maxListingReuse} {
		if _, got, _ := rs.use("key", "example.com/mono/b", isBackground); got != want {
			t.Errorf("background %t: got a maximum age of %v, want %v", isBackground, got, want)
		}
	}
}
