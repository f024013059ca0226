package purge

import "testing"

func TestNameMatchesLongerNamesOnlyAsAPrefix(t *testing.T) {
	t.Parallel()
	const zip = "a.test/m/@v/v1.0.0.zip"
	for name, want := range map[Name]bool{{zip, false}: true, {"a.test/m/", true}: true, {"a.test/m/", false}: false, {"a.test/n/", true}: false} {
		if got := name.matches(zip); got != want {
			t.Errorf("%+v: got %v, want %v", name, got, want)
		}
	}
}
