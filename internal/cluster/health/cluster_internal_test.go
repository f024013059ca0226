package health

import (
	"strings"
	"testing"
)

func TestMostCommonValueWinsAndTheSmallestBreaksATie(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{"a,b,b": "b", "b,a,a": "a", "b,a": "a", ",a,a": "a", "a,,": "", "c,c,b,b,a": "b"} {
		if got := mostCommon(strings.Split(values, ",")); got != want {
			t.Errorf("%q: got %q, want %q", values, got, want)
		}
	}
}
