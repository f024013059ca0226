package deploy

import (
	"net"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// The clients open a new connection for each request, so they would notice if the listening socket
// were closed during a restart.
func TestSystemdServiceRefusesNoConnectionsWhileRestarting(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0"})
	s, data := harness.NewService(t), t.TempDir()
	start := func(addr string) *harness.Process {
		return s.Start(nil, harness.Binary(t), "serve", "--http-addr", addr, "--grpc-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0",
			"--admin-addr", "127.0.0.1:0", "--data-dir", data, "--upstream", fake.URL, "--sumdb", "off")
	}
	const listenAddr = "127.0.0.77:0" // no other test uses this IP address, so none can take the port once it is free
	p := start(listenAddr)
	addr := p.HTTP
	clients := harness.AskAnew(t, "http://"+addr+"/example.com/m/@v/v1.0.0.info")
	for range 3 {
		clients.More(100)
		p.Stop()
		if p = start(listenAddr); p.HTTP != addr {
			t.Errorf("the service listens on %s after a restart, want %s", p.HTTP, addr)
		}
	}
	clients.More(100)
	clients.End()
	p.Stop()
	if p = start("localhost:0"); p.HTTP == addr {
		t.Errorf("the service listens on %s though it was given another address", addr)
	}
	awaitClosed(t, addr)
}

func TestFailedStartUnderSystemdClosesThePort(t *testing.T) {
	t.Parallel()
	s := harness.NewService(t)
	command := []string{
		harness.Binary(t), "serve", "--http-addr", "127.0.0.78:0", "--grpc-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0",
		"--admin-addr", "127.0.0.1:0", "--data-dir", t.TempDir(), "--upstream", "off", "--sumdb", "off",
	}
	for mistake, want := range map[string]int{"--config=/dev/null/config": 2, "--data-dir=/dev/null/data": 1} {
		p := s.Start(nil, command...)
		p.Stop()
		if status := s.Fail(append(command, mistake)...); status != want {
			t.Errorf("%s: exit status %d, want %d", mistake, status, want)
		}
		awaitClosed(t, p.HTTP)
	}
}

// awaitClosed polls, because a child process that another test has forked keeps the socket open until it calls exec.
func awaitClosed(t *testing.T, addr string) {
	t.Helper()
	systest.Eventually(t, "the old address is closed", func() bool {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			conn.Close()
		}
		return err != nil
	})
}
