package viewer_test

import (
	"testing"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/config/patterns"
)

func TestPermissionsSurviveTheContextAndTheRequest(t *testing.T) {
	t.Parallel()
	ctx := viewer.NewContext(t.Context(), viewer.Viewer{Admin: true, Read: []patterns.Set{{Include: "a.example/team"}, {Include: "*", Exclude: "a.example"}}})
	v := viewer.FromProto(viewer.FromContext(ctx).Proto())
	if !v.Admin || !v.CanRead("a.example/team/lib") || !v.CanRead("b.example") || v.CanRead("a.example/other") {
		t.Errorf("got %+v", v)
	}
}

func TestContextWithoutAViewerSeesNothing(t *testing.T) {
	t.Parallel()
	if v := viewer.FromProto(viewer.FromContext(t.Context()).Proto()); v.Admin || v.CanRead("a.example") {
		t.Errorf("got %+v", v)
	}
}

func TestRequestWithoutAViewerIsUnrestricted(t *testing.T) {
	t.Parallel()
	if v := viewer.FromProto(nil); !v.Admin || !v.CanRead("a.example") {
		t.Errorf("got %+v", v)
	}
}

func TestOnlyAnAdminWhoCanReadEveryModuleSeesCauses(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		admin bool
		read  patterns.Set
		want  bool
	}{
		{true, patterns.Set{Include: "*"}, true},
		{true, patterns.Set{Include: "a.example,*"}, true},
		{false, patterns.Set{Include: "*"}, false},
		{true, patterns.Set{Include: "*", Exclude: "a.example"}, false},
		{true, patterns.Set{Include: "*.example"}, false},
		{true, patterns.Set{}, false},
	} {
		v := viewer.Viewer{Admin: tt.admin, Read: []patterns.Set{tt.read}}
		if got := v.SeesCauses(); got != tt.want {
			t.Errorf("%+v: got %v, want %v", v, got, tt.want)
		}
	}
}
