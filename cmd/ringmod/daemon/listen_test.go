package daemon

import (
	"errors"
	"log/slog"
	"net"
	"testing"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
)

func TestListeningOnABusyGossipPortFailsUnlessFallbackIsAllowed(t *testing.T) {
	t.Parallel()
	log := slog.New(slog.DiscardHandler)
	o := &config.Options{Roles: config.Roles{Node: true}, GRPCAddr: "127.0.0.1:0", AdminAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0"}
	first, err := listen(t.Context(), o, nil, log)
	if err != nil {
		t.Fatal(err)
	}
	defer first.close()
	o.GossipAddr = first.Gossip.Addr().String()
	if _, err := listen(t.Context(), o, nil, log); !errors.Is(err, errInUse) {
		t.Errorf("got %v, want errInUse", err)
	}
	o.GossipPortFallback = true
	second, err := listen(t.Context(), o, nil, log)
	if err != nil {
		t.Fatal(err)
	}
	second.close()
}

// fakeListener reports an address that tests cannot listen on, such as port 80.
type fakeListener struct {
	net.Listener

	addr net.TCPAddr
}

func (l fakeListener) Addr() net.Addr { return &l.addr }

// The go command matches netrc entries against the host in GOPROXY, and those entries omit the
// default port.
func TestURLOmitsTheDefaultPort(t *testing.T) {
	t.Parallel()
	for port, want := range map[int]string{80: "http://127.0.0.1", 8080: "http://127.0.0.1:8080"} {
		p := &base{Options: &config.Options{}, Listeners: &Listeners{HTTP: fakeListener{addr: net.TCPAddr{IP: net.IPv6zero, Port: port}}}}
		if got := p.URL(); got != want {
			t.Errorf("port %d: got %s, want %s", port, got, want)
		}
	}
}
