package admincmd

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestIncompleteTableOfCachedVersionsIsFollowedByANote(t *testing.T) {
	t.Parallel()
	many := &ringmodv1.HeldModule{}
	for i := range 25 {
		many.Versions = append(many.Versions, &ringmodv1.HeldVersion{Version: fmt.Sprintf("v1.%d.0", 24-i), NodeIds: []string{"n1"}, Size: 1})
	}
	for _, row := range []struct {
		cached *ringmodv1.HeldModule
		want   string
	}{
		{&ringmodv1.HeldModule{}, "No version of a.b/c is cached.\n"},
		{&ringmodv1.HeldModule{Unknown: []string{"n2"}}, "No information about a.b/c from n2; no other node has it cached.\n"},
		{&ringmodv1.HeldModule{Unknown: []string{"n3"}, Versions: []*ringmodv1.HeldVersion{
			{Version: "v1.1.0", NodeIds: []string{"n1", "n2"}, Size: 2048, Zip: true, UsedAge: durationpb.New(time.Minute)},
			{Version: "v1.0.0", NodeIds: []string{"n1"}, Size: 100},
			{Version: "v0.1.0", NodeIds: []string{"n2"}},
		}}, `
CACHED VERSION  FILES   SIZE  LAST REQUEST  NODES
v1.1.0          all     2.0K  1m ago        n1 and n2
v1.0.0          no zip  100B  -             n1
v0.1.0          -       -     -             n2
Versions cached on n3 are unknown (no response).
For details of a version, run 'ringmod explain a.b/c@v1.1.0'.
`},
		{many, "v1.5.0          no zip  1B    -             n1\n5 older versions are not shown; use --json to list all.\n"},
	} {
		var out strings.Builder
		if printVersions(&out, "a.b/c", &ringmodv1.ExplainResponse{Held: row.cached}); !strings.Contains(out.String(), row.want) {
			t.Errorf("got\n%s\nwant\n%s", &out, row.want)
		}
	}
}
