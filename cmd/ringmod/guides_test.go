//go:build unix

package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/ringmod/ringmod/gateway/webui/render"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/rpc/conns"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/confighome"
	"github.com/ringmod/ringmod/internal/testing/crash"
	"github.com/ringmod/ringmod/internal/testing/manual"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/harness/reserve"
)

// TestMain makes the test binary act as ringmod when a guide's shell runs it.
func TestMain(m *testing.M) {
	render.Main()
	licensescan.Main()
	if os.Getenv("IN_GUIDE") != "" {
		conns.GraceScaleVariable = "RINGMODTEST_GRACE_SCALE"
		main()
	}
	_ = os.Setenv("RINGMOD_PROFILE", "off") // the user's profile may name a real cluster
	defer confighome.Isolate()()
	m.Run()
}

// guideShell is the bash prelude for the commands of a page. It simulates one terminal: a
// server is stopped before the next one starts, unless new_terminal comes between them.
// It waits until a gateway is ready, because a script, unlike a person, would continue
// before the nodes are discovered. One that requires the shared tokens is not ready before a later command.
// The make command does only a dry run, because 'make test' would run this test recursively.
const guideShell = `set -eu -o pipefail
go() { case "$1 ${2-}" in 'run ./cmd/ringmod') ringmod "${@:3}";; *) command go "$@"; esac; }
make() { command make -C "$REPOSITORY" -n "$@" >/dev/null; }
ringmod() {
	case $1 in serve | node | gateway | dev) ;; *) "$RINGMOD" "$@"; return; esac
	local out; out=$(mktemp "$HOME/XXXXXX")
	stop ${foreground-}
	mkfifo "$out.in"
	("$RINGMOD" "$@" <>"$out.in" >"$out" 2>"$out.log" & echo $! >"$out.pid")
	foreground=$(cat "$out.pid") console=$out
	until grep ^ready "$out"; do
		kill -0 "$(cat "$out.pid")" || { cat "$out.log"; exit 1; }
		sleep 0.05
	done
	case $* in *'--auth-file cluster'*) ;; gateway* | serve*) until answers "$(sed 's/.*admin=//; s/:/\//' "$out")"; do sleep 0.05; done; esac
}
stop() {
	for pid; do
		kill "$pid"
		while kill -0 "$pid" 2>/dev/null; do sleep 0.05; done
	done
}
new_terminal() { previous_terminal=$foreground foreground=; }
enter() {
	local before; before=$(cat "$console")
	echo "$1" >"$console.in"
	while [ "$(cat "$console")" = "$before" ]; do sleep 0.05; done
}
answers() {
	exec 5<>"/dev/tcp/$1"
	printf 'GET /readyz HTTP/1.0\r\n\r\n' >&5
	grep -q '200 OK' <&5
}
`

// guideModules returns the modules that the commands in the documentation download.
func guideModules() []upstreamtest.Module {
	text := map[string]string{"text.go": "package text\n"}
	return []upstreamtest.Module{
		{Path: "golang.org/x/text", Version: "v0.30.0", Files: text},
		{Path: "golang.org/x/text", Version: "v0.31.0", Files: text},
		{Path: "example.com/leaked", Version: "v1.2.3"},
		{Path: "example.com/leaked", Version: "v1.2.4"},
	}
}

// TestShellBlocksOfTheGuidesSucceed runs the shell blocks of each page in order, in one shell,
// against a local upstream, and compares their output with the page. It omits blocks that have a
// skipReason.
func TestShellBlocksOfTheGuidesSucceed(t *testing.T) {
	t.Parallel()
	suite.NeedSystem(t)
	for name, page := range pages(t) {
		var runnable []block
		for _, b := range blocks(t, name, page) {
			if b.skipReason == "" {
				runnable = append(runnable, b)
			}
		}
		if len(runnable) > 0 {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				runGuide(t, runnable)
			})
		}
	}
}

func runGuide(t *testing.T, runnable []block) {
	t.Helper()
	top, err := filepath.Abs(repository)
	if err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	fake := upstreamtest.New(t, guideModules()...)
	home, project := t.TempDir(), t.TempDir()
	for name, text := range map[string]string{
		project + "/go.mod":  "module example.com/work\n\ngo 1.24\n\nrequire golang.org/x/text v0.31.0\n",
		project + "/main.go": "package main\n\nimport _ \"golang.org/x/text\"\n\nfunc main() {}\n",
		// Turn telemetry off, or a child process of the go command would write here during cleanup.
		home + "/.config/go/telemetry/mode": "off\n",
	} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}

	ports, env := reserveAddresses(t, runnable)
	script := guideShell
	for i, b := range runnable {
		script += fmt.Sprintf("%s\n{\n%s} >$HOME/%d.out 2>&1 </dev/null\n", b.action, strings.NewReplacer(ports...).Replace(b.text), i)
	}
	cmd := exec.CommandContext(t.Context(), "bash", "-c", script)
	cmd.Dir, cmd.SysProcAttr = project, &syscall.SysProcAttr{Setpgid: true}
	t.Cleanup(func() { killProcessGroup(t, cmd.Process, home) })
	cmd.Env = append(env, "PATH="+os.Getenv("PATH"), "HOME="+home, "TMPDIR="+home, "REPOSITORY="+top, "RINGMOD="+self, "IN_GUIDE=yes",
		"GOFLAGS=-modcacherw", "GOTOOLCHAIN=local", "GOSUMDB="+fake.SumdbKey(),
		"RINGMOD_DEFAULT_DISK_LIMIT=2GiB", // keeps the status independent of the free space
		"RINGMODTEST_GRACE_SCALE=8",       // see systest.UseRealFailureDetector
		"RINGMOD_UPSTREAM="+fake.URL, "RINGMOD_SUMDB="+fake.SumdbKey(), "RINGMOD_DATA_DIR="+home+"/data")
	shellOutput, runErr := cmd.CombinedOutput()
	for i := range ports {
		if i%2 == 0 {
			ports[i], ports[i+1] = ports[i+1], ports[i]
		}
	}
	for i, b := range runnable {
		out, err := os.ReadFile(filepath.Join(home, strconv.Itoa(i)+".out"))
		got := strings.NewReplacer(ports...).Replace(string(out))
		crash.Check(t, b.text, got)
		if err != nil || runErr != nil && i+1 < len(runnable) && !exists(filepath.Join(home, strconv.Itoa(i+1)+".out")) {
			t.Fatalf("%v %v\n%s%s%s", runErr, err, b.text, got, shellOutput)
		}
		t.Logf("%sprinted\n%s", b.text, got)
		if b.output != "" && !manual.Matches(b.output, b.varies, got) {
			t.Errorf("but the page shows\n%s", b.output)
		}
	}
	if runErr != nil {
		t.Errorf("the last block failed with %v: %s", runErr, shellOutput)
	}
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

// reserveAddresses reserves a free address to replace each default address, and any other fixed
// loopback address in the blocks. It returns (old, new) pairs for strings.NewReplacer, and the
// environment variables that override the defaults.
func reserveAddresses(t *testing.T, runnable []block) (replace, env []string) {
	t.Helper()
	reserved := map[string]string{}
	address := func(fixed string) string {
		if reserved[fixed] == "" {
			reserved[fixed] = reserve.Address(t)
			replace = append(replace, fixed, reserved[fixed])
		}
		return reserved[fixed]
	}
	for name, port := range map[string]string{"HTTP_ADDR": "8080", "ADMIN_ADDR": "8081", "ADDR": "8082", "GRPC_ADDR": "8082", "GOSSIP_ADDR": "8083"} {
		env = append(env, "RINGMOD_"+name+"="+address("127.0.0.1:"+port))
	}
	for _, b := range runnable {
		for _, fixed := range regexp.MustCompile(`127\.0\.0\.1:\d{4}\b`).FindAllString(b.text, -1) {
			address(fixed)
		}
	}
	return replace, env
}

// killProcessGroup kills a guide's shell and the servers that it left running. It fails the test if a
// server crashed, and prints the logs of a failed test.
func killProcessGroup(t *testing.T, shell *os.Process, dir string) {
	t.Helper()
	if shell == nil {
		return
	}
	if err := syscall.Kill(-shell.Pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
		t.Error(err)
	}
	files, _ := filepath.Glob(filepath.Join(dir, "*.log"))
	for _, file := range files {
		log, _ := os.ReadFile(file)
		if !crash.Check(t, "a server", string(log)) && t.Failed() {
			t.Logf("server log:\n%s", log)
		}
	}
}
