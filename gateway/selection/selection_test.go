package selection_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/gateway/selection"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/sliceutil"
)

func denying(denied ...string) func([]string) ([]policy.Decision, error) {
	return func(versions []string) ([]policy.Decision, error) {
		return sliceutil.Map(versions, func(v string) policy.Decision {
			return policy.Decision{Denied: slices.Contains(denied, v), Kind: policy.MinAge}
		}), nil
	}
}

func TestListNewestDecidesOnlyDownToTheNewestAllowedVersion(t *testing.T) {
	t.Parallel()
	const list = "v1.0.0\nv1.1.0\nv1.2.0\nv1.3.0\nv1.4.0\n"
	for name, tt := range map[string]struct {
		retracted, decided, want string
		rest                     func([]string) ([]policy.Decision, error)
	}{
		"young version":     {decided: "v1.4.0 v1.3.0", want: "v1.0.0 v1.1.0 v1.2.0 v1.3.0"},
		"which retracts":    {retracted: "v1.3.0", decided: "v1.4.0 v1.2.0", want: "v1.0.0 v1.1.0 v1.2.0"},
		"some have no date": {rest: denying("v1.0.0", "v1.2.0"), decided: "v1.4.0 v1.3.0", want: "v1.1.0 v1.3.0"},
	} {
		var decided []string
		s := &selection.Selection{
			Path: "a.test/m",
			Decide: func(versions []string) ([]policy.Decision, error) {
				decided = append(decided, versions...)
				return denying("v1.4.0")(versions)
			},
			GoMod: func(version string) ([]byte, error) {
				if version != "v1.4.0" || tt.retracted == "" {
					return []byte("module a.test/m\n"), nil
				}
				return []byte("module a.test/m\nretract " + tt.retracted + "\n"), nil
			},
		}
		got, err := s.ListNewest([]byte(list), tt.rest)
		if !slices.Equal(strings.Fields(string(got)), strings.Fields(tt.want)) || strings.Join(decided, " ") != tt.decided || err != nil {
			t.Errorf("%s: got %q, %v after deciding %q", name, got, err, decided)
		}
	}
}
