package identity

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
)

// The server accepts these clients, so only their own check can fail the calls.
func TestMemberWithAKeyRefusesAnUntrustedOrUnexpectedServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		old := newKeys(t, clusterkey.New)
		switched := rotate(t, rotate(t, old))
		node := open(t, withKey(t, Config{}, switched[Node]))
		_, l := serve(t, node)
		for id, keys := range map[string]clusterkey.Set{"x1": old, "other": switched} {
			if call(t.Context(), dial(t, l, open(t, withKey(t, Config{}, keys[Gateway])).Client(id, 0).Clone())) == nil {
				t.Errorf("the call to %s succeeded", id)
			}
		}
		time.Sleep(5 * time.Second)
		if got := node.Rejections(); len(got) != 1 || !errors.Is(got[0].Err, errOlderKey) {
			t.Errorf("the server reports %+v, want the client with the old key", got)
		}
	})
}

func TestStrangerAtAMembersAddressIsLockedOutOnNeitherSide(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		dialed       string
		isNewer      bool // the server's key has a higher generation
		wantRejected bool
	}{
		"stranger":                  {dialed: "failed"},
		"stranger with a newer key": {dialed: "failed", isNewer: true},
		"member with another key":   {dialed: "x1", wantRejected: true},
		"seed with another key":     {wantRejected: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				keys := newKeys(t, clusterkey.New)
				if tt.isNewer {
					keys = rotate(t, rotate(t, keys))
				}
				server := open(t, withKey(t, Config{}, keys[Node]))
				client := open(t, withKey(t, Config{}, newKeys(t, clusterkey.New)[Node]))
				_, l := serve(t, server)
				for range anonymousAfter/time.Second + 2 {
					if call(t.Context(), dial(t, l, client.Client(tt.dialed, 0).Clone())) == nil {
						t.Fatal("the call succeeded")
					}
					time.Sleep(time.Second)
				}
				for side, c := range map[string]*Credentials{"client": client, "server": server} {
					if got := c.Rejections(); (len(got) > 0) != tt.wantRejected {
						t.Errorf("the %s reports %+v", side, got)
					}
				}
			})
		})
	}
}

func TestRejectionNamesAPeerWithAWrongClockUntilItStopsTrying(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const skew = 30 * 24 * time.Hour
		keys := newKeys(t, clusterkey.New)
		chain := open(t, withKey(t, Config{}, keys[Gateway])).fresh().path[:2]
		time.Sleep(skew)
		node := open(t, withKey(t, Config{}, keys[Node]))
		for range 2 {
			node.noteFailure(nil, nil, false, node.verify(tls.ConnectionState{PeerCertificates: chain}, x509.ExtKeyUsageClientAuth, Identity{}))
			time.Sleep(time.Second)
		}
		if got := node.Rejections(); len(got) != 1 || got[0].Peer.Role != Gateway || got[0].Fault != PeerFault || (got[0].ClockOffset+skew).Abs() > 12*time.Hour {
			t.Errorf("got %+v", got)
		}
		time.Sleep(rejectionTTL)
		if got := node.Rejections(); len(got) > 0 {
			t.Errorf("still got %+v", got)
		}
	})
}
