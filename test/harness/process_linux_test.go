package harness

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/testing/confighome"
	"github.com/ringmod/ringmod/internal/testing/suite"
)

func TestMain(m *testing.M) {
	removeConfig := confighome.Isolate()
	status := suite.RunSystem(m)
	removeConfig()
	RemoveBinary()
	os.Exit(status)
}

// pidFileEnv names an environment variable that holds a file name. If the variable is set, the test
// binary starts ringmod, writes ringmod's PID to that file, and panics.
const pidFileEnv = "RINGMOD_TEST_ORPHANS"

// The child test binary panics in a separate goroutine, so that no cleanup function runs.
func TestPanicLeavesNoProcess(t *testing.T) {
	t.Parallel()
	if file := os.Getenv(pidFileEnv); file != "" {
		p := Serve(t, "--data-dir", t.TempDir(), "--upstream", "off", "--sumdb", "off")
		if err := os.WriteFile(file, []byte(strconv.Itoa(p.PID())), 0o600); err != nil {
			t.Fatal(err)
		}
		go panic("as ordered")
		select {}
	}
	file := t.TempDir() + "/pid"
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^TestPanicLeavesNoProcess$")
	cmd.Env = append(os.Environ(), pidFileEnv+"="+file, "TMPDIR="+t.TempDir())
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "as ordered") {
		t.Fatalf("the test binary ended with %v, want its panic:\n%s", err, out)
	}
	pid, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(startTimeout); alive(string(pid)); {
		if time.Now().After(deadline) {
			t.Fatalf("process %s outlived the test that started it", pid)
		}
		<-time.After(10 * time.Millisecond)
	}
}

// alive reports whether a process exists and is not a zombie.
func alive(pid string) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%s/stat", pid))
	_, state, _ := strings.Cut(string(stat), ") ")
	return err == nil && !strings.HasPrefix(state, "Z")
}

func TestFrozenProcessIsUnresponsiveUntilThawed(t *testing.T) {
	t.Parallel()
	p := Serve(t, "--data-dir", t.TempDir(), "--upstream", "off", "--sumdb", "off")
	healthz := func(timeout time.Duration) error {
		client := http.Client{Transport: p.Client().Transport, Timeout: timeout}
		resp, err := client.Get(p.URL() + "/healthz")
		if err == nil {
			resp.Body.Close()
		}
		return err
	}
	p.Freeze()
	for deadline := time.Now().Add(startTimeout); healthz(100*time.Millisecond) == nil; { // signal delivery is asynchronous
		if time.Now().After(deadline) {
			t.Fatal("a frozen process still responds")
		}
	}
	if !p.Running() {
		t.Error("a frozen process is reported as exited")
	}
	p.Thaw()
	if err := healthz(startTimeout); err != nil {
		t.Errorf("after thawing: %v", err)
	}
	p.Freeze()
	p.Kill()
	if p.Running() {
		t.Error("a frozen process survived Kill")
	}
}

func TestChildrenOfAProcessEndWithTheTest(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*Process){"running": func(*Process) {}, "killed": (*Process).Kill} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// Like git under a node, the child leads a process group and has a child itself.
			const script = `setsid sh -c 'sleep 120 >&- & echo ready http=$$,$!; exec >&-; wait' 2>&- & wait`
			var pids []string
			t.Cleanup(func() {
				if slices.ContainsFunc(pids, alive) {
					t.Errorf("one of the processes %v outlived the test", pids)
				}
			})
			p := launch(t, "n1", nil, nil, []string{"sh", "-c", script})
			pids = strings.Split(p.HTTP, ",")
			end(p)
			if !alive(pids[0]) || !alive(pids[1]) {
				t.Errorf("one of the processes %v ended before the test", pids)
			}
		})
	}
}
