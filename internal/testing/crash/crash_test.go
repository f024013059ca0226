package crash_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/testing/crash"
	"github.com/ringmod/ringmod/internal/work"
)

func TestFindReturnsTheFirstReport(t *testing.T) {
	t.Parallel()
	var recovered strings.Builder
	func() {
		defer work.Recover(t.Context(), slog.New(slog.NewJSONHandler(&recovered, nil)), "testing", nil)
		panic("fixture")
	}()
	const harmless = `{"msg":"request","module":"example.com/panic","err":"worker: fatal error: out of memory"}` + "\n"
	for name, report := range map[string]string{
		"none":            "",
		"panic":           "panic: fixture\n\ngoroutine 1 [running]:\nmain.main()\n",
		"truncated panic": "panic: fix",
		"fatal error":     "fatal error: concurrent map writes\n",
		"data race":       "WARNING: DATA RACE\nWrite at 0x00c000012345 by goroutine 7:\npanic: later\n",
		"recovered panic": recovered.String(),
	} {
		for _, before := range []string{"", harmless} {
			if got := crash.Find(before + report); got != report {
				t.Errorf("%s after %q: got %q, want %q", name, before, got, report)
			}
		}
	}
}

func FuzzFindReturnsAPartOfItsInput(f *testing.F) {
	f.Add("log\npanic: x\n\ngoroutine 1 [running]:\n")
	f.Add(" [running")
	f.Fuzz(func(t *testing.T, output string) {
		report := crash.Find(output)
		if !strings.Contains("\n"+output, "\n"+report) {
			t.Errorf("%q does not begin a line of %q", report, output)
		}
		if crash.Find(output+"\npanic: x") == "" {
			t.Errorf("%q hides a later panic", output)
		}
	})
}
