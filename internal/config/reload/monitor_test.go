package reload_test

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/config/reload"
)

func TestMonitorNoticesFailureAndRepairOfAnUnusedFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		name := filepath.Join(t.TempDir(), "number")
		f, err := reload.Open(reload.Config[int]{File: name, Max: 100, Optional: true, Parse: func(data []byte) (int, error) { return strconv.Atoi(string(data)) }})
		if err != nil {
			t.Fatal(err)
		}
		var m reload.Monitor
		m.Add("--unset", (*reload.File[int])(nil).Check)
		m.Add("--number", f.Check)
		go func() { _ = m.Run(t.Context()) }()
		for _, step := range []struct{ content, want string }{{"1", ""}, {"two", "--number"}, {"33", ""}} {
			if err := os.WriteFile(name, []byte(step.content), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(reload.WatchInterval)
			synctest.Wait()
			got := ""
			for _, failure := range m.Failures() {
				got += failure.Name
			}
			if got != step.want {
				t.Errorf("%s: got failures %q, want %q", step.content, got, step.want)
			}
		}
	})
}
