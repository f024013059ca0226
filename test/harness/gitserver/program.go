package gitserver

import (
	"os"
	"syscall"
	"testing"
)

// WriteProgram writes an executable file that can be run immediately. It blocks forks while the
// file is open, because a child of another test would inherit the descriptor and make exec fail
// with ETXTBSY.
func WriteProgram(t testing.TB, name, text string) {
	t.Helper()
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(name, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
}
