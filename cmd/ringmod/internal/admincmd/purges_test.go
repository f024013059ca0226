package admincmd

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/modules/modname"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestExpiredPurgesAreCountedButNotListed(t *testing.T) {
	t.Parallel()
	hours := func(n int) *durationpb.Duration { return durationpb.New(time.Duration(n) * time.Hour) }
	var out strings.Builder
	printPurges(&out, modname.Name{}, []*ringmodv1.PurgeRecord{
		{Name: "a.b/c@v1.0.0", Age: hours(2), Left: hours(718), Text: "leaked", Operator: "ann"},
		{Name: "a.b/f", Age: hours(2), Left: hours(9999), Permanent: true},
		{Name: "a.b/d", Age: hours(3), Lifted: true},
		{Name: "a.b/e", Age: hours(800)},
	})
	want := `NAME          STATE              ISSUED  OPERATOR  REASON
a.b/c@v1.0.0  expires in 29d22h  2h ago  ann       leaked
a.b/f         active             2h ago  -         -
a.b/d         LIFTED             3h ago  -         -

2 active purges, 1 lifted in the last 30 days, 1 expired (see --json).
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &out, want)
	}
	out.Reset()
	if printPurges(&out, modname.Name{Path: "a.b/c"}, nil); out.String() != "0 active purges for a.b/c.\n" {
		t.Errorf("without purges: %q", &out)
	}
}

func TestPurgeListIncludesOnlyPurgesThatOverlapTheFilter(t *testing.T) {
	t.Parallel()
	for filter, want := range map[string]string{
		"":                    "a.b/c a.b/c@v1.0.0 a.b/... a.b/c/@v/v1.0.0.zip a.b/cd a.b/x*",
		"a.b/c":               "a.b/c a.b/c@v1.0.0 a.b/... a.b/c/@v/v1.0.0.zip a.b/x*",
		"a.b/c@v1.1.0":        "a.b/c a.b/... a.b/x*",
		"a.b/c@v1.0.0":        "a.b/c a.b/c@v1.0.0 a.b/... a.b/c/@v/v1.0.0.zip a.b/x*",
		"a.b/cd/sub":          "a.b/... a.b/x*",
		"a.b/...":             "a.b/c a.b/c@v1.0.0 a.b/... a.b/c/@v/v1.0.0.zip a.b/cd a.b/x*",
		"a.b/c/@v/v1.0.0.mod": "a.b/c a.b/c@v1.0.0 a.b/... a.b/c/@v/v1.0.0.zip a.b/x*",
	} {
		n, _ := modname.Parse(filter) // "" yields the zero Name
		var got []string
		for _, purged := range []string{"a.b/c", "a.b/c@v1.0.0", "a.b/...", "a.b/c/@v/v1.0.0.zip", "a.b/cd", "a.b/x*"} {
			if overlaps(purged, n) {
				got = append(got, purged)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("filter %q: got %q, want %q", filter, got, want)
		}
	}
}
