package main

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/shell"
	"github.com/ringmod/ringmod/internal/config/goenv"
)

func TestStartupWarnsIfAnAuthFileIsUsedWithoutHTTPS(t *testing.T) {
	t.Parallel()
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte("ci 0123456789abcdef *\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		args []string
		want bool
	}{
		"tokens":                            {[]string{"--auth-file", tokens}, true},
		"tokens behind a proxy":             {[]string{"--auth-file", tokens, "--public-url", "tools.example.com/go"}, false},
		"tokens behind a proxy without TLS": {[]string{"--auth-file", tokens, "--public-url", "http://tools.example.com"}, true},
		"no tokens":                         {nil, false},
	} {
		o, err := serveOptions(t, append(tt.args, "--offline")...)
		if err != nil {
			t.Fatal(err)
		}
		var log bytes.Buffer
		o.LogNotices(t.Context(), slog.New(slog.NewTextHandler(&log, nil)))
		if got := strings.Count(log.String(), "only over HTTPS"); got != map[bool]int{true: 1}[tt.want] {
			t.Errorf("%s: logged %s", name, &log)
		}
	}
}

func TestSuggestedSetupCommandDependsOnShellAndEnvironment(t *testing.T) {
	t.Parallel()
	const goproxy = "GOPROXY=http://127.0.0.1:8080"
	for _, tt := range []struct {
		env        []string
		current    goenv.Settings
		host       string
		inEnviron  bool
		powerShell bool
		want       string
	}{
		{env: []string{goproxy}, want: "go env -w " + goproxy + "    # to undo: go env -u GOPROXY"},
		{env: []string{goproxy}, inEnviron: true, want: "export " + goproxy + "    # to undo: unset GOPROXY"},
		{env: []string{goproxy, "GONOSUMDB=*.corp.test"}, want: "go env -w " + goproxy + " 'GONOSUMDB=*.corp.test'    # to undo: add *.corp.test to GOPRIVATE, then go env -u GOPROXY"},
		{
			env: []string{goproxy, "GONOSUMDB=a.test"}, current: goenv.Settings{"GONOSUMDB": "a.test,own.test"},
			want: "go env -w " + goproxy + " GONOSUMDB=a.test,own.test    # to undo: add a.test to GOPRIVATE, then go env -u GOPROXY",
		},
		{env: []string{goproxy}, host: "vm", want: "go env -w " + goproxy + "    # to undo: go env -u GOPROXY; on other machines, use the host name vm"},
		{env: []string{goproxy, "GONOSUMDB=a.test,b.test"}, powerShell: true, want: "go env -w " + goproxy + " 'GONOSUMDB=a.test,b.test'    # to undo: add a.test,b.test to GOPRIVATE, then go env -u GOPROXY"},
		{env: []string{goproxy}, inEnviron: true, powerShell: true, want: "$env:GOPROXY = 'http://127.0.0.1:8080'    # to undo: Remove-Item Env:GOPROXY"},
	} {
		if got := goEnvCommand(shell.Shell{PowerShell: tt.powerShell}, tt.env, tt.current, tt.host, tt.inEnviron); got != tt.want {
			t.Errorf("got  %s\nwant %s", got, tt.want)
		}
	}
}

func TestFailedStartupDropsBufferedLogsExceptAtDebugLevel(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		level string
		err   error
		want  int
	}{{"info", nil, 2}, {"info", errors.New("failed"), 1}, {"debug", errors.New("failed"), 2}} {
		var text bytes.Buffer
		log, out, err := (&options{logLevel: tt.level}).logger(&text)
		if err != nil {
			t.Fatal(err)
		}
		log.Info("a line of the start")
		out.Started(tt.err)
		log.Info("a line behind it")
		out.Flush()
		if got := strings.Count(text.String(), "\n"); got != tt.want {
			t.Errorf("--log-level %s, %v: %d lines, want %d", tt.level, tt.err, got, tt.want)
		}
	}
}
