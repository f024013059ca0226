package purge

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestNameMatchesLongerNamesOnlyAsAPrefix(t *testing.T) {
	t.Parallel()
	const zip = "a.test/m/@v/v1.0.0.zip"
	for name, want := range map[Name]bool{{zip, false}: true, {"a.test/m/", true}: true, {"a.test/m/", false}: false, {"a.test/n/", true}: false} {
		if got := name.matches(zip); got != want {
			t.Errorf("%+v: got %v, want %v", name, got, want)
		}
	}
}

func TestPurgeOfAFileOrAPrefixIsEnforcedFor30Days(t *testing.T) {
	t.Parallel()
	const zip = "a.test/m/@v/v1.0.0.zip"
	synctest.Test(t, func(t *testing.T) {
		for _, name := range []Name{{zip, false}, {"a.test/", true}} {
			s := NewSet()
			if _, err := s.Write([]Name{name}, false, ""); err != nil {
				t.Fatal(err)
			}
			for day := 1; day <= 30; day++ {
				time.Sleep(24 * time.Hour)
				s.expire()
				if got := s.Purged(zip); got != (day < 30) {
					t.Errorf("%+v after %d days: purged = %v", name, day, got)
				}
			}
		}
	})
}
