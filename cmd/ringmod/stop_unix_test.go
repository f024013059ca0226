//go:build unix

package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
)

// A graceful shutdown would wait an hour for the hung fill. Canceling the context stands in for the
// first signal.
func TestSecondSignalStopsServerDespiteHungFill(t *testing.T) { //nolint:paralleltest // signals the whole test process
	defer func(grace time.Duration) { daemon.FillGrace = grace }(daemon.FillGrace)
	daemon.FillGrace = time.Hour
	requested := make(chan struct{}, 1)
	hanging := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		requested <- struct{}{}
		<-r.Context().Done()
	}))
	defer hanging.Close()
	ctx, shutdown := context.WithCancel(t.Context())
	ready, out := io.Pipe()
	done := make(chan int)
	go func() {
		done <- run(ctx, []string{
			"serve", "--http-addr", "127.0.0.1:0", "--grpc-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0",
			"--data-dir", t.TempDir(), "--upstream", hanging.URL, "--sumdb", "off",
		}, out, new(bytes.Buffer))
	}()
	line := make([]byte, 200)
	n, err := ready.Read(line)
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(line[:n]), "http=")
	addr, _, _ := strings.Cut(rest, " ")

	requestCtx, cancelRequest := context.WithCancel(t.Context())
	req, err := http.NewRequestWithContext(requestCtx, http.MethodGet, "http://"+addr+"/example.com/m/@v/v1.0.0.zip", nil)
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		<-requested
		cancelRequest()
	}()
	if resp, err := http.DefaultClient.Do(req); err == nil {
		resp.Body.Close()
		t.Fatalf("got status %d from an upstream that hangs", resp.StatusCode)
	}
	// A signal that arrives after run has removed its handler must not kill the test binary.
	delivered := make(chan os.Signal, 1)
	signal.Notify(delivered, syscall.SIGTERM)
	defer signal.Stop(delivered)
	shutdown()
	for deadline := time.After(time.Minute); ; {
		select {
		case status := <-done:
			if status != 0 {
				t.Errorf("exit status %d, want 0", status)
			}
			return
		case <-deadline:
			t.Fatal("the process still waits for the fill after a second signal")
		case <-time.After(300 * time.Millisecond):
			if err := syscall.Kill(os.Getpid(), syscall.SIGTERM); err != nil {
				t.Fatal(err)
			}
			<-delivered
		}
	}
}

func TestInterruptedImportPrintsResumeHint(t *testing.T) { //nolint:paralleltest // signals the whole test process
	dir := t.TempDir()
	if err := errors.Join(os.MkdirAll(dir+"/example.com/m/@v", 0o700), os.WriteFile(dir+"/example.com/m/@v/v1.0.0.mod", []byte("module example.com/m\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	silent := listen(t, func(l net.Listener) {
		// Signal only once: a second signal could arrive after run has removed its handler.
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		if err := syscall.Kill(os.Getpid(), syscall.SIGINT); err != nil {
			t.Error(err)
		}
		<-t.Context().Done()
	})
	var stderr bytes.Buffer
	if status := run(t.Context(), []string{"import", "--addr", silent, dir}, io.Discard, &stderr); status != 1 || stderr.String() != "ringmod: interrupted; run the command again to resume\n" {
		t.Errorf("exit status %d: %s", status, stderr.String())
	}
}

func TestTerminatedBackupLeavesNoFile(t *testing.T) { //nolint:paralleltest // signals the whole test process
	dir := t.TempDir()
	silent := listen(t, func(l net.Listener) {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		if err := syscall.Kill(os.Getpid(), syscall.SIGTERM); err != nil {
			t.Error(err)
		}
		<-t.Context().Done()
	})
	status := run(t.Context(), []string{"backup", "--addr", silent, dir + "/state"}, io.Discard, io.Discard)
	if files, err := os.ReadDir(dir); status != 1 || len(files) > 0 || err != nil {
		t.Errorf("got exit status %d and the files %v, %v, want 1 and none", status, files, err)
	}
}
