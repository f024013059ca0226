// Package compat checks backward compatibility: the interfaces of the latest release must keep
// working, and the data of older releases must remain readable. "make compat" builds the released
// binaries and runs these tests. Without the binaries, only the test helpers are checked.
package compat

import (
	"flag"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/testing/confighome"
	"github.com/ringmod/ringmod/test/harness"
)

var (
	releasedProgram = flag.String("released", "", "the released ringmod; without it what needs it is skipped")
	earlier         []release
)

type release struct{ name, program string }

func TestMain(m *testing.M) {
	flag.Func("earlier", "`name=binary` of an earlier release whose data is tested too; repeat it, oldest first", func(value string) error {
		name, program, _ := strings.Cut(value, "=")
		earlier = append(earlier, release{name, program})
		return nil
	})
	flag.Parse()
	removeConfig := confighome.Isolate()
	status := m.Run()
	removeConfig()
	harness.RemoveBinary()
	os.Exit(status)
}

// released returns the path of the latest release's binary. It skips the test if -released is not
// set.
func released(t *testing.T) string {
	t.Helper()
	if *releasedProgram == "" {
		t.Skip("needs the released program; run by make compat")
	}
	return *releasedProgram
}

// releasesWithoutSettings is the number of releases up to 0.6.0. They lack shared settings, the list
// of changes, daily records, saved lists and provisional copies.
const releasesWithoutSettings = 6

// releases returns all releases, oldest first.
func releases(t *testing.T) []release {
	t.Helper()
	last := release{"last", released(t)}
	if len(earlier) == 0 {
		t.Fatal("-earlier is not set: run make compat")
	}
	return slices.Concat(earlier, []release{last})
}

// eachRelease runs a test with the binary of every release.
func eachRelease(t *testing.T, test func(t *testing.T, program string)) {
	t.Helper()
	eachReleaseFrom(t, 0, test)
}

// eachReleaseFrom is like eachRelease, but omits the oldest releases, which lack the feature under
// test. skip is the number to omit.
func eachReleaseFrom(t *testing.T, skip int, test func(t *testing.T, program string)) {
	t.Helper()
	for _, r := range releases(t)[skip:] {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			test(t, r.program)
		})
	}
}

// names is a set of names that users rely on, such as flags or metrics.
type names map[string]bool

// missing returns the sorted names that are in release but not in n.
func (n names) missing(release names) []string {
	var absent []string
	for name := range release {
		if !n[name] {
			absent = append(absent, name)
		}
	}
	slices.Sort(absent)
	return absent
}

func wantAll(t *testing.T, what string, current, release names) {
	t.Helper()
	if len(release) == 0 {
		t.Errorf("the release has no %s, so the test checks nothing", what)
	}
	if missing := current.missing(release); len(missing) > 0 {
		t.Errorf("%d of %d %s of the release are missing:\n%s", len(missing), len(release), what, strings.Join(missing, "\n"))
	}
}
