package textfmt

import (
	"strings"
	"testing"
)

func TestWrapKeepsQuotedCommandsOnOneLine(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		width int
		want  string
	}{
		{0, "Others copy it, or now by `ringmod forget n3`; wait."},
		{24, "Others copy it, or now|by `ringmod forget n3`;|wait."},
		{10, "Others|copy it,|or now by|`ringmod forget n3`;|wait."},
	} {
		if got := strings.Join(Wrap("Others copy it, or now by `ringmod forget n3`; wait.", test.width), "|"); got != test.want {
			t.Errorf("%d columns: got %q, want %q", test.width, got, test.want)
		}
	}
}
