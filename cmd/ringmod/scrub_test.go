package main

import (
	"strings"
	"testing"
)

func TestScrubRejectsInvalidRate(t *testing.T) {
	t.Parallel()
	for _, rate := range []string{"fast", "50%", "10"} {
		var out, errOut strings.Builder
		if status := run(t.Context(), []string{"scrub", "--rate", rate}, &out, &errOut); status != 2 || !strings.Contains(errOut.String(), "--rate") {
			t.Errorf("--rate %s: status %d, %s", rate, status, &errOut)
		}
	}
}
