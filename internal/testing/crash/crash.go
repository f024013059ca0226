// Package crash finds panics and data races in the output of a process under test. An exit status is not
// enough: a server recovers from most panics, continues after a data race, and is killed when its test ends.
package crash

import (
	"strings"
	"testing"
)

// maxReport limits the length of a report, in bytes.
const maxReport = 16 << 10

// Find returns output from the line that begins the first report of a panic, a fatal runtime error or a
// data race. It returns "" if there is none.
func Find(output string) string {
	text, first := "\n"+output, len(output)+1
	for _, sign := range []string{
		"\npanic: ", "\nfatal error: ", "WARNING: DATA RACE",
		" [running", // the head of a stack trace, which is also logged with a recovered panic
	} {
		if i := strings.Index(text, sign); i >= 0 {
			first = min(first, strings.LastIndexByte(text[:i+1], '\n')+1)
		}
	}
	return text[first:min(first+maxReport, len(text))]
}

// Check fails the test if the output of the named process reports a crash, and returns whether it does.
func Check(t testing.TB, name, output string) bool {
	t.Helper()
	report := Find(output)
	if report != "" {
		t.Errorf("%s crashed:\n%s", name, report)
	}
	return report != ""
}
