package harness

import (
	"context"
	"log/slog"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/gateway"
	"github.com/ringmod/ringmod/gateway/forwarded"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/fill"
)

// Stack is a gateway and a node that run in the test process, for tests that need the race
// detector, a custom dialer or short timeouts.
type Stack struct {
	URL     string // base URL of the gateway
	Objects string // directory of the stored objects
	Node    *node.Node
	Disk    *store.Disk

	stop func()
}

// NewStack starts a gateway and a node that stores its data in dir. cfg configures the upstream
// client. If cfg.Dial is nil, the node can reach only loopback addresses.
func NewStack(t testing.TB, dir string, cfg upstream.Config) *Stack {
	t.Helper()
	if cfg.Dial == nil {
		cfg.Dial = upstreamtest.Dial
	}
	client, err := upstream.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	disk, err := store.OpenDisk(store.DiskConfig{Dir: dir, Inspect: fill.NewInspector(verify.New(0)).Inspect, Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	n := node.New(node.Config{Store: disk, Documents: disk, Source: client, Private: cfg.Private, Logger: log})
	front, err := gateway.New(gateway.Config{Cache: n, IsLocal: forwarded.IsLocal, Via: "1.1 ringmod-test", Logger: log, Metrics: prometheus.NewRegistry()})
	if err != nil {
		t.Fatal(err)
	}
	web := httptest.NewUnstartedServer(front)
	web.Config = gateway.Server(front, log)
	web.Start()
	s := &Stack{URL: web.URL, Objects: filepath.Join(dir, "objects"), Node: n, Disk: disk}
	s.stop = func() {
		web.Close()
		done, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
		cancel()
		_ = n.Run(done, time.Second)
		_ = disk.Close()
	}
	t.Cleanup(s.Stop)
	return s
}

// Stop shuts the stack down. All verified objects are on disk when it returns.
func (s *Stack) Stop() {
	if s.stop != nil {
		s.stop()
		s.stop = nil
	}
}
