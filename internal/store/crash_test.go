package store

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/testing/suite"
)

// The test stops a commit after each step and checks the store after a restart.
func TestCrashDuringCommitLeavesACompleteObjectOrNone(t *testing.T) {
	t.Parallel()
	const name = "example.com/a/@v/v1.0.0.zip"
	older, newer := content("old", 300_000), content("new", 200_000)
	tests := []struct {
		step     string
		fresh    string // expected content if the object did not exist before; "" means absent
		replaced string // expected content if the commit was replacing an existing object; "" means absent
	}{
		{"written", "", older},
		{"synced", "", older},
		{"folders", "", older},
		{"indexed", "", ""},
		{"renamed", newer, newer},
	}
	for _, test := range tests {
		for _, existing := range []string{"", older} {
			t.Run(fmt.Sprintf("%s had %d", test.step, len(existing)), func(t *testing.T) {
				t.Parallel()
				dir := t.TempDir()
				d := openTest(t, dir)
				wantData := test.fresh
				if existing != "" {
					mustCommit(t, d, name, existing)
					wantData = test.replaced
				}
				d.setStep(func(step string) error {
					if step == test.step {
						return &crash{}
					}
					return nil
				})
				if err := commit(t, d, name, newer); err == nil {
					t.Fatal("the commit did not crash")
				}
				d.Close()

				d = openTest(t, dir)
				if got := files(t, filepath.Join(dir, "tmp")); len(got) != 0 {
					t.Errorf("tmp holds %q after the restart", got)
				}
				for range 2 {
					if wantData == "" {
						wantAbsent(t, d, name)
					} else {
						want(t, d, name, wantData)
					}
				}
				mustCommit(t, d, name, newer)
				want(t, d, name, newer)
			})
		}
	}
}

func TestCommitThatFailsBeforeIndexingKeepsTheOldObject(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	const name = "example.com/a/@v/v1.0.0.zip"
	mustCommit(t, d, name, content("old", 100))
	errStep := errors.New("step failed")
	for _, failing := range []string{"written", "synced", "folders"} {
		d.setStep(func(step string) error {
			if step == failing {
				return errStep
			}
			return nil
		})
		if err := commit(t, d, name, content("new", 100)); !errors.Is(err, errStep) {
			t.Errorf("%s: %v, want the step's error", failing, err)
		}
		want(t, d, name, content("old", 100))
	}
	if got := files(t, filepath.Join(d.dir, "tmp")); len(got) != 0 {
		t.Errorf("tmp holds %q", got)
	}
}

// A directory at the object's path makes the rename fail.
func TestFailedRenameRollsBackTheIndexEntry(t *testing.T) {
	t.Parallel()
	d := openTest(t, t.TempDir())
	if err := os.MkdirAll(file(d, "a/b/c"), 0o777); err != nil {
		t.Fatal(err)
	}
	if err := commit(t, d, "a/b", "x"); err == nil {
		t.Error("Commit over a directory succeeded")
	}
	if _, err := d.record("a/b"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("entry after the failure: %v, want none", err)
	}
	wantAbsent(t, d, "a/b")
}

const killDirEnv = "STORE_TEST_KILL_DIR"

// TestKilledChild is the child process for runAndKill. It commits objects and prints their names
// until it is killed.
func TestKilledChild(t *testing.T) {
	t.Parallel()
	dir := os.Getenv(killDirEnv)
	if dir == "" {
		t.Skip("runs only as a child process")
	}
	d, err := OpenDisk(DiskConfig{Dir: dir, Inspect: inspectContent})
	if err != nil {
		fmt.Printf("open %v\n", err)
		os.Exit(1)
	}
	fmt.Println("ready")
	var wg sync.WaitGroup
	for g := range 4 {
		wg.Go(func() {
			for {
				name := fmt.Sprintf("example.com/m%d/@v/v1.0.%d.zip", g, rand.Int64N(1<<40))
				if err := commit(t, d, name, content(name, rand.IntN(300_000))); err != nil {
					fmt.Printf("open %v\n", err)
					os.Exit(1)
				}
				fmt.Printf("done %s\n", name)
				if err := d.PutDocument("example.com/m/@v/list", Document{Body: []byte(name)}); err != nil {
					os.Exit(1)
				}
			}
		})
	}
	wg.Wait()
}

// The test kills a busy process at random times. Every object reported as committed must be
// present, and every other object must be complete or absent.
func TestCommittedObjectsSurviveAKill(t *testing.T) {
	t.Parallel()
	rounds := 300
	if suite.Short() {
		rounds = 20
	}
	dir := t.TempDir()
	total := 0
	for round := range rounds {
		trigger := []string{"ready", "done"}[round%2] // on a busy machine, a kill timed from "ready" may precede every commit
		done := runAndKill(t, dir, trigger, time.Duration(rand.IntN(60))*time.Millisecond)
		total += len(done)
		d := openTest(t, dir)
		for _, name := range done {
			if b, err := read(t, d, name); err != nil {
				t.Fatalf("round %d: %s was committed: %v", round, name, err)
			} else if _, err := checkContent([]byte(b)); err != nil {
				t.Fatalf("round %d: %s: %v", round, name, err)
			}
		}
		checkAllFiles(t, d)
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(filepath.Join(dir, "objects", "example.com")); err != nil {
			t.Fatal(err)
		}
	}
	if total == 0 {
		t.Error("no round has committed anything")
	}
}

// runAndKill starts a child process, waits for it to print a line that starts with trigger, and
// kills it after the given delay. It returns the names that the child committed.
func runAndKill(t *testing.T, dir, trigger string, after time.Duration) []string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestKilledChild$")
	cmd.Env = append(os.Environ(), killDirEnv+"="+dir)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var done []string
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		line := lines.Text()
		if reason, ok := strings.CutPrefix(line, "open "); ok {
			t.Errorf("child: %s", reason)
		}
		if strings.HasPrefix(line, trigger) {
			trigger = "\n" // matches no further line

			time.AfterFunc(after, func() { cmd.Process.Kill() }) //nolint:errcheck // it may already have exited
		}
		if name, ok := strings.CutPrefix(line, "done "); ok {
			done = append(done, name)
		}
	}
	cmd.Wait() //nolint:errcheck // it was killed
	return done
}

// checkAllFiles reads the object files directly to check that each is complete, and checks that the
// quarantine is empty.
func checkAllFiles(t *testing.T, d *Disk) {
	t.Helper()
	err := filepath.WalkDir(d.dirs.root, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || strings.HasSuffix(path, "list") {
			return err
		}
		b, err := os.ReadFile(path)
		if err == nil {
			_, err = checkContent(b)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
	if got := files(t, d.quarantine.dir); len(got) != 0 {
		t.Errorf("quarantine holds %q", got)
	}
}

// The test calls Survive and then stops the commit after each step. The next process must recover
// the object, unless the temporary file is corrupt.
func TestCommitInterruptedAfterCallingSurviveIsRecoveredOnRestart(t *testing.T) {
	t.Parallel()
	const name = "example.com/a/@v/v1.0.0.zip"
	data := content("new", 200_000)
	for _, step := range []string{"written", "synced", "folders", "indexed", "renamed", "torn"} {
		t.Run(step, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			d := openTest(t, dir)
			d.setStep(func(current string) error {
				if current == step || step == "torn" && current == "written" {
					return &crash{}
				}
				return nil
			})
			p, err := Watch(Watch(d, func(Entry) {}), func(Entry) {}).Create(name)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := io.WriteString(p, data); err != nil {
				t.Fatal(err)
			}
			proof := Proof{H1: "h1:x", Verified: true}
			if err := Survive(p, proof); err != nil {
				t.Fatal(err)
			}
			if _, err := p.Commit(proof); err == nil {
				t.Fatal("the commit did not crash")
			}
			if f := unwrap(p).(*pending).current(); f != nil {
				f.Close()
			}
			d.Close()
			if step == "torn" {
				flip(t, filepath.Join(dir, "tmp", "1"), 100_000, 1)
			}

			d = openTest(t, dir)
			if got := files(t, filepath.Join(dir, "tmp")); len(got) != 0 {
				t.Errorf("tmp holds %q after the restart", got)
			}
			if step == "torn" {
				wantAbsent(t, d, name)
				return
			}
			want(t, d, name, data)
			if e, err := d.Stat(name); err != nil || e.Proof != proof {
				t.Errorf("Stat = %+v, %v, want %+v", e.Proof, err, proof)
			}
		})
	}
}
