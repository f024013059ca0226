package clusterstate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const leaked = "example.com/leaked/@v/v1.0.0.zip"

type message = ringmodv1.WatchViewResponse

func purgeOf(name string) []*ringmodv1.Tombstone {
	return []*ringmodv1.Tombstone{{Name: name, Epoch: 7}}
}

// testGateway is a State with its background tasks, and a cluster that the test controls.
type testGateway struct {
	*State
	*purge.Set

	t       *testing.T
	stop    func()
	changed work.Broadcast

	mu       sync.Mutex
	log      bytes.Buffer
	members  []member.Status
	settings map[string]*message // of the nodes that respond
}

func newConfig(t *testing.T) Config {
	t.Helper()
	return Config{Dir: filepath.Join(t.TempDir(), "cache"), Cluster: "ringmod", Seeds: []string{"n1:8082", "n2:8082"}, HTTPAddr: ":8080"}
}

func start(t *testing.T, cfg Config) *testGateway {
	t.Helper()
	g := &testGateway{t: t, settings: map[string]*message{}}
	cfg.Purges, cfg.Logger = purge.NewSet(), slog.New(slog.NewTextHandler(g, &slog.HandlerOptions{Level: slog.LevelWarn}))
	g.State, g.Set = Open(t.Context(), cfg), cfg.Purges
	ctx, cancel := context.WithCancel(t.Context())
	var tasks sync.WaitGroup
	tasks.Go(func() { _ = g.Save(ctx, g) })
	tasks.Go(func() { _ = g.Survey(ctx, g, g) })
	g.stop = func() { cancel(); tasks.Wait() }
	t.Cleanup(g.stop)
	synctest.Wait()
	return g
}

func (g *testGateway) Write(b []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.log.Write(b)
}

func (g *testGateway) warnings() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return strings.Count(g.log.String(), "\n")
}

func (g *testGateway) Changed() <-chan struct{} { return g.changed.Wait() }

func (g *testGateway) Members() []member.Status {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.members)
}

// setNode starts node n again with these settings. If they are nil, it does not respond.
func (g *testGateway) setNode(n int, state ring.State, settings *message) {
	id := fmt.Sprintf("n%d", n)
	g.mu.Lock()
	m := member.Status{
		Entry: ring.Member{ID: id, Role: ring.Node, State: state, Addr: fmt.Sprintf("10.0.0.%d:8082", n)},
		Up:    true, Gossip: netip.MustParseAddrPort(fmt.Sprintf("10.0.0.%d:8083", n)),
	}
	if i := slices.IndexFunc(g.members, func(m member.Status) bool { return m.Entry.ID == id }); i >= 0 {
		m.Entry.Boot = g.members[i].Entry.Boot + "+"
		g.members[i] = m
	} else {
		g.members = append(g.members, m)
	}
	g.settings[id] = settings
	g.mu.Unlock()
	g.changed.Notify()
	synctest.Wait()
}

// viewOf returns a view with one node.
func viewOf(state ringmodv1.MemberState) *ringmodv1.View {
	return &ringmodv1.View{Members: []*ringmodv1.Member{{Role: ringmodv1.Role_ROLE_NODE, State: state}}}
}

// receive delivers a message from the followed node, which is active unless msg has a view.
func (g *testGateway) receive(msg *message) {
	if msg.GetView() == nil {
		msg.View = viewOf(ringmodv1.MemberState_MEMBER_STATE_ACTIVE)
	}
	(&purge.Follower{Set: g.cfg.Purges, Logger: g.cfg.Logger, Told: func(func(string) bool) {}}).Take(g.t.Context(), msg.GetTombstones())
	g.Receive(msg, g.Members())
	synctest.Wait()
}

func (g *testGateway) wantPrivate(want string) {
	g.t.Helper()
	if got := g.State.cfg.Private.Learned(); got != want {
		g.t.Errorf("private patterns are %q, want %q", got, want)
	}
}

func (g *testGateway) wantKnown(want bool) {
	g.t.Helper()
	if err := g.Known(); want && err != nil || !want && !errors.Is(err, ErrUnknown) {
		g.t.Errorf("Known() = %v, want known = %v", err, want)
	}
}

// saved runs a gateway that learns a node, a pattern and a purge, and returns its file.
func saved(t *testing.T, cfg Config) string {
	t.Helper()
	g := start(t, cfg)
	g.setNode(1, ring.Active, nil)
	g.receive(&message{Private: "corp.example.com", Archive: true, Tombstones: purgeOf(leaked)})
	g.stop()
	return g.file.path
}

func TestStateSurvivesACrash(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := newConfig(t)
		for gossip, addr := range map[bool]string{false: "10.0.0.1:8082", true: "10.0.0.1:8083"} {
			cfg.Gossip = gossip
			first := start(t, cfg)
			first.wantKnown(false)
			first.setNode(1, ring.Active, nil)
			first.setNode(2, ring.Forgotten, nil)
			first.receive(&message{Private: "corp.example.com", Archive: true, Tombstones: purgeOf(leaked)})

			g := start(t, cfg) // the first one has not stopped, so it saved immediately
			g.wantKnown(true)
			g.wantPrivate("corp.example.com")
			if !g.Archive() || !slices.Equal(g.SavedNodes(), []string{addr}) || g.warnings() > 0 {
				t.Errorf("archive %v, nodes %q, log %s", g.Archive(), g.SavedNodes(), &g.log)
			}
			version := module.Version{Path: "example.com/leaked", Version: "v1.0.0"}
			if list := g.List(version.Path, []byte("v1.0.0\nv1.1.0\n")); g.Check(leaked) == nil || g.CheckVersion(version) == nil || string(list) != "v1.1.0\n" {
				t.Errorf("the purge was lost; the list is %q", list)
			}
			if info, err := os.Stat(g.file.path); err != nil || runtime.GOOS != "windows" && info.Mode() != 0o600 {
				t.Errorf("file: %v, %v", info, err)
			}
		}
	})
}

func TestAgeCountsFromTheLastContact(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := newConfig(t)
		g := start(t, cfg)
		g.setNode(1, ring.Active, nil)
		g.receive(&message{Private: "corp.example.com"})
		time.Sleep(time.Hour)
		g.receive(&message{Private: "corp.example.com"})
		killed, _ := os.ReadFile(g.file.path)
		g.stop()
		if err := os.WriteFile(g.file.path, killed, 0o600); err != nil {
			t.Fatal(err)
		}

		time.Sleep(MaxAge - time.Minute)
		g = start(t, cfg)
		g.wantKnown(true)
		g.setNode(2, ring.Active, nil) // causes a write, which must not renew the state
		time.Sleep(2 * time.Minute)
		g.wantKnown(false)
		g.stop()

		g = start(t, cfg)
		g.wantKnown(false)
		g.wantPrivate("corp.example.com")
		if len(g.SavedNodes()) == 0 {
			t.Error("the addresses have expired too")
		}
		g.receive(&message{})
		g.wantKnown(true)
	})
}

func TestSavedPurgeDoesNotExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := newConfig(t)
		g := start(t, cfg)
		g.receive(&message{Tombstones: []*ringmodv1.Tombstone{{Name: leaked, Epoch: 1, Age: durationpb.New(29 * 24 * time.Hour)}}})
		g.stop()
		time.Sleep(25 * time.Hour)
		if err := start(t, cfg).Check(leaked); err == nil {
			t.Error("the purge has ended after 30 days")
		}
	})
}

func TestSavedPurgeAppliesUntilItIsLifted(t *testing.T) {
	t.Parallel()
	for _, downtime := range []time.Duration{time.Minute, MaxAge + time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			cfg := newConfig(t)
			saved(t, cfg)
			time.Sleep(downtime)
			g := start(t, cfg)
			for _, step := range []struct {
				name   string
				sent   []*ringmodv1.Tombstone
				purged bool
			}{
				{"no purges", nil, true},
				{"an earlier lift", []*ringmodv1.Tombstone{{Name: leaked, Epoch: 6, Lifted: true}}, true},
				{"a later lift", []*ringmodv1.Tombstone{{Name: leaked, Epoch: 8, Lifted: true}}, false},
			} {
				g.receive(&message{Tombstones: step.sent})
				for _, each := range []*testGateway{g, start(t, cfg)} {
					if err := each.Check(leaked); (err != nil) != step.purged {
						t.Errorf("down for %v, then a node sent %s: got %v, want purged = %v", downtime, step.name, err, step.purged)
					}
				}
			}
		})
	}
}

func TestPurgesAreUnknownUntilTheLastBatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := newConfig(t)
		g := start(t, cfg)
		batch := &message{}
		for i := range fullBatch {
			batch.Tombstones = append(batch.Tombstones, purgeOf(fmt.Sprintf("example.com/m/@v/v1.0.%d.zip", i))...)
		}
		g.receive(batch)
		g.wantKnown(false)
		start(t, cfg).wantKnown(false)
		g.receive(&message{})
		g.wantKnown(true)
	})
}

func TestNodeThatHasNotJoinedIsNoContact(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := newConfig(t)
		saved(t, cfg)
		time.Sleep(MaxAge - time.Hour)
		g := start(t, cfg)
		g.setNode(2, ring.Joining, &message{})
		g.receive(&message{View: viewOf(ringmodv1.MemberState_MEMBER_STATE_JOINING)})
		time.Sleep(2 * time.Hour)
		g.wantKnown(false)
		g.wantPrivate("corp.example.com")
		restarted := start(t, cfg)
		restarted.wantKnown(false)
		if got := restarted.SavedNodes(); !slices.Equal(got, []string{"10.0.0.1:8082"}) {
			t.Errorf("saved nodes are %q, want the node of the cluster", got)
		}

		g.setNode(2, ring.Active, &message{})
		g.receive(&message{View: &ringmodv1.View{}}) // a heartbeat
		g.wantKnown(true)
	})
}

func TestGatewaysDoNotShareState(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := newConfig(t)
		saved(t, cfg)
		for _, change := range []func(*Config){
			func(c *Config) { c.Cluster = "other" },
			func(c *Config) { c.Seeds = []string{"other:8082"} },
			func(c *Config) { c.HTTPAddr = ":9090" },
			func(c *Config) { c.Dir = "" },
		} {
			other := cfg
			change(&other)
			g := start(t, other)
			g.wantKnown(false)
			g.receive(&message{})
		}
		cfg.Seeds = []string{"n2:8082", "n1:8082"}
		start(t, cfg).wantPrivate("corp.example.com")
	})
}

func TestEdgeKeepsItsStateAtANewAddressInTheSameCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := newConfig(t)
		cfg.Edge = true
		saved(t, cfg)
		cfg.HTTPAddr = ":9090"
		start(t, cfg).wantKnown(true)
		cfg.Cluster = "other"
		start(t, cfg).wantKnown(false)
	})
}

func TestStateSurvivesEditedSeeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := newConfig(t)
		saved(t, cfg)
		edited := cfg
		for _, seeds := range [][]string{{"10.0.0.1:8082"}, {"n2:8082", "n3:8082"}} {
			edited.Seeds = seeds
			start(t, edited).wantKnown(true)
		}
		start(t, edited).receive(&message{Private: "new.example.com"})
		start(t, cfg).wantPrivate("corp.example.com,new.example.com") // the edit was reverted
	})
}

func TestGatewaysWithTheSameFlagsKeepEachOthersPatterns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := newConfig(t)
		a, b := start(t, cfg), start(t, cfg)
		a.receive(&message{Private: "a.example.com"})
		b.receive(&message{Private: "b.example.com"})
		start(t, cfg).wantPrivate("a.example.com,b.example.com")
	})
}

func TestBadFileIsLoggedOnceAndNotTrusted(t *testing.T) {
	t.Parallel()
	redate := func(data []byte) []byte {
		r, _ := decode(data)
		r.Written, r.Contact = r.Written.Add(time.Hour), r.Contact.Add(time.Hour)
		data, _ = encode(r)
		return data
	}
	for name, damage := range map[string]func([]byte) []byte{
		"empty":        func([]byte) []byte { return nil },
		"truncated":    func(b []byte) []byte { return b[:len(b)/2] },
		"bit flip":     func(b []byte) []byte { return bytes.Replace(b, []byte("corp"), []byte("borp"), 1) },
		"newer format": func(b []byte) []byte { return bytes.Replace(b, []byte("state 1"), []byte("state 2"), 1) },
		"future":       redate,
		"foreign": func(b []byte) []byte {
			r, _ := decode(b)
			r.Gateway = "other"
			b, _ = encode(r)
			return b
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cfg := newConfig(t)
				path := saved(t, cfg)
				data, _ := os.ReadFile(path)
				if err := os.WriteFile(path, damage(data), 0o600); err != nil {
					t.Fatal(err)
				}
				g := start(t, cfg)
				time.Sleep(time.Minute)
				g.wantKnown(false)
				g.receive(&message{})
				if g.warnings() != 1 {
					t.Errorf("log:\n%s", &g.log)
				}
				start(t, cfg).wantKnown(true)
			})
		})
	}
}

func TestFailedWriteLeavesNoOutdatedFile(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		msg  *message
		kept bool
	}{
		"new pattern": {&message{Private: "new.example.com"}, false},
		"new purge":   {&message{Tombstones: purgeOf(leaked)}, false},
		"heartbeat":   {&message{}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cfg := newConfig(t)
				g := start(t, cfg)
				g.receive(&message{})
				// The name of the temporary file is now too long, so writes fail even for root.
				short, long := g.file.path, filepath.Join(cfg.Dir, strings.Repeat("x", 255))
				if err := os.Rename(short, long); err != nil {
					t.Skip(err)
				}
				g.file.path = long
				time.Sleep(refreshEvery)
				g.receive(test.msg)
				time.Sleep(time.Minute)
				if _, err := os.Stat(long); err == nil != test.kept || g.warnings() != 1 {
					t.Errorf("file: %v, want kept = %v; log:\n%s", err, test.kept, &g.log)
				}

				synctest.Wait()
				g.file.path = short
				g.changed.Notify()
				synctest.Wait()
				g = start(t, cfg)
				g.wantKnown(true)
				g.wantPrivate(test.msg.GetPrivate())
			})
		})
	}
}

func TestPatternsOfOlderNodesAreNormalized(t *testing.T) {
	t.Parallel()
	for sent, want := range map[string]string{
		"":                                     "",
		"git.example.com, Corp.example.com\n":  "git.example.com,corp.example.com",
		"git.example.com,corp":                 "git.example.com,corp",
		"git.example.com/team/lib,*.a.example": "git.example.com/team/lib,*.a.example",
	} {
		if got := settingsOf(&message{Private: sent}).private; got != want {
			t.Errorf("%q: got %q, want %q", sent, got, want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	data, _ := encode(&record{Nodes: []string{"10.0.0.1:8082"}, message: &message{Private: "a.example.com", Tombstones: purgeOf(leaked)}})
	_, body, _ := bytes.Cut(data, []byte("\n"))
	f.Add(body)
	f.Fuzz(func(t *testing.T, body []byte) {
		_, _ = decode(body)
		r, err := decode(append([]byte(header(body)+"\n"), body...))
		if err == nil && (len(r.Nodes) > maxNodes || len(r.tombstones) != len(r.message.GetTombstones())) {
			t.Errorf("accepted %+v", r)
		}
	})
}

func TestStateExpiresOnlyLongAfterAContact(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := Open(t.Context(), Config{})
		if s.Expired() {
			t.Error("expired before the first contact")
		}
		s.Receive(&message{View: viewOf(ringmodv1.MemberState_MEMBER_STATE_ACTIVE)}, nil)
		contact := time.Now()
		for _, want := range []bool{false, true} {
			time.Sleep(MaxAge)
			if s.Expired() != want || !s.Contact().Equal(contact) {
				t.Errorf("after %v: expired = %v, contact at %v", time.Since(contact), s.Expired(), s.Contact())
			}
		}
	})
}
