package revisions

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func tokens(t testing.TB, names ...string) string {
	t.Helper()
	var file strings.Builder
	for _, name := range names {
		fmt.Fprintf(&file, "%s %s-0123456789abcdef *\n", name, name)
	}
	text, err := access.Normalize([]byte(file.String()))
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func after(tokens string, parents ...*revision) *revision {
	r := History(parents).Next(nil)
	Tokens.Set(r, tokens)
	return r
}

func newStore(isNode bool, nodes ...string) *Store {
	return New(Config{IsNode: isNode, Seeded: !isNode, Nodes: func() []string { return nodes }, Logger: slog.New(slog.DiscardHandler)})
}

func update(all ...*revision) *ringmodv1.SettingsUpdate {
	return &ringmodv1.SettingsUpdate{Revisions: all, Complete: true}
}

func TestTokensInForceDoNotDependOnTheOrderOfArrival(t *testing.T) {
	t.Parallel()
	first := after(tokens(t, "a", "b", "c"))
	left, right := after(tokens(t, "a", "b"), first), after(tokens(t, "a", "c", "d"), first)
	chain := History{first}
	for range 2 * historyLength {
		chain = append(chain, after(tokens(t, "c"), chain[len(chain)-1]))
	}
	for name, tt := range map[string]struct {
		all     History
		current int
		want    string
	}{
		"successor":               {History{first, left}, 1, "a b"},
		"conflict":                {History{first, left, right}, 2, "a"},
		"same change twice":       {History{first, left, after(left.GetTokens(), first)}, 1, "a b"},
		"conflict with a removal": {History{first, left, after("", first)}, 2, "a b"},
		"resolved":                {History{first, left, right, after(tokens(t, "d"), left, right)}, 1, "d"},
		"older than the history":  {append(chain, right), 2, "c"},
	} {
		for seed := range uint64(10) {
			s := newStore(seed%2 == 0)
			for _, i := range rand.New(rand.NewPCG(seed, 0)).Perm(2 * len(tt.all)) {
				s.Merge(t.Context(), update(tt.all[i/2]))
			}
			if got := s.Snapshot().Tokens; got != tokens(t, strings.Fields(tt.want)...) || len(s.Summary().GetCurrent()) != tt.current {
				t.Fatalf("%s, seed %d: got %v and\n%s", name, seed, s.Summary(), got)
			}
			if len(s.History()) > historyLength+1 {
				t.Errorf("%s: %d revisions are kept", name, len(s.History()))
			}
		}
	}
}

func TestGatewayServesOnlyOnceItKnowsUsableSettings(t *testing.T) {
	t.Parallel()
	type responses = map[string]*ringmodv1.SettingsUpdate
	for name, tt := range map[string]struct {
		from responses
		wait time.Duration
	}{
		"no response":          {nil, responseWait},
		"uninformed nodes":     {responses{"a": {}, "b": {}}, responseWait},
		"all have none":        {responses{"a": update(), "b": update()}, 0},
		"one is silent":        {responses{"a": update()}, laggardWait},
		"unknown token syntax": {responses{"a": update(&revision{Tokens: "?"})}, responseWait},
		"unknown rule":         {responses{"a": update(&revision{Rules: "future: 1"})}, responseWait},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, start := newStore(false, "a", "b"), time.Now()
			for id, u := range tt.from {
				s.Receive(t.Context(), id, u)
			}
			err := s.Await(t.Context())
			if refused := tt.wait == responseWait; time.Since(start) != tt.wait || (err != nil) != refused {
				t.Errorf("%s: got %v after %v, and %+v", name, err, time.Since(start), s.Snapshot())
			}
		})
	}
}

func TestSigningKeysOverlapExpireAndCanBeRevoked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var keys keyring
		for range 30 {
			if !keys.needsKey() {
				t.Fatal("no key is due")
			}
			keys = keys.with(append(keys, keys.next(false)))
			signing := (&gatewayconfig.Snapshot{Keys: keys}).SigningKey()
			if signing != keys[max(0, len(keys)-2)] || len(keys) > 8 || keys.needsKey() {
				t.Fatalf("got %d keys, and signs with that of %v", len(keys), created(signing))
			}
			time.Sleep(keyInterval)
		}
		keys[len(keys)-1].Created = timestamppb.New(time.Now().Add(time.Hour)) // from a node whose clock is ahead
		revoking := keyring{keys.next(true)}
		if got := keys.with(revoking).with(keys); !slices.Equal(got, revoking) {
			t.Errorf("%d keys remain", len(got))
		}
	})
}

func open(ctx context.Context, dir string, newDisk bool) *Node {
	return OpenNode(ctx, newStore(true), NodeConfig{Dir: dir, NewDisk: newDisk, HasJoined: func() bool { return true }})
}

func TestNodeNeverTakesLostSettingsForNone(t *testing.T) {
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	if err := open(ctx, dir, false).Ready(); err != nil {
		t.Errorf("after an upgrade: %v", err)
	}
	if open(ctx, dir, true).Ready() == nil || open(ctx, dir, false).Ready() == nil {
		t.Error("a new disk is informed, at first or after a restart")
	}
	n := open(ctx, dir, false)
	n.Merge(ctx, &ringmodv1.SettingsUpdate{Revisions: History{after(tokens(t, "a"))}, Complete: true})
	n.CreateKey(ctx, false)
	n.save()
	if got := open(ctx, dir, true).State(); !proto.Equal(got, n.State()) {
		t.Errorf("after the loss of the index: got %v", got)
	}
	if err := os.Truncate(n.settings.path, 60); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if n = open(ctx, dir, false); n.Ready() == nil || n.hasAskedAll() || n.Summary().GetError() == "" {
			t.Errorf("with a damaged file: got %v", n.Summary())
		}
	}
}

func TestBackupDoesNotCompeteWithSettingsAppliedAfterARebuild(t *testing.T) {
	t.Parallel()
	old := after(tokens(t, "a"))
	old.Time = timestamppb.New(time.Now().Add(-time.Hour))
	n := open(t.Context(), t.TempDir(), true)
	n.Merge(t.Context(), update(after(tokens(t, "b"))))
	if n.Restore(t.Context(), old); n.Snapshot().Tokens != tokens(t, "b") || n.Summary().GetRestored() {
		t.Errorf("got %v", n.Summary())
	}
}

func FuzzSettingsFile(f *testing.F) {
	data, _ := encode(update(after(tokens(f, "a"))))
	f.Add(data)
	f.Fuzz(func(t *testing.T, data []byte) {
		u, err := decode(data)
		if err != nil {
			return
		}
		data, _ = encode(u)
		if again, err := decode(data); err != nil || !proto.Equal(u, again) {
			t.Errorf("got %v, %v, want %v", again, err, u)
		}
	})
}

// BenchmarkStoreRevision measures a node's work for one change, with a full history.
func BenchmarkStoreRevision(b *testing.B) {
	for _, count := range []int{200, 2000, 20_000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			names := make([]string, count)
			for i := range names {
				names[i] = fmt.Sprint("ci", i)
			}
			text, n := tokens(b, names...), open(b.Context(), b.TempDir(), false)
			for range historyLength {
				n.Merge(b.Context(), update(after(text, n.History()...)))
			}
			for b.Loop() {
				n.Merge(b.Context(), update(after(text, n.History()...)))
				n.save()
			}
			b.ReportMetric(float64(proto.Size(n.State()))/1e6, "file-MB")
		})
	}
}

func TestGatewaysAgreeOnAKeySoonAfterTheNodesHaveLostTheirs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		lost := keyring{}.next(false)
		time.Sleep(2 * time.Hour)
		replacement := keyring{}.next(false)
		time.Sleep(10 * time.Second)
		for _, keys := range []keyring{{lost, replacement}, {replacement}} {
			if (&gatewayconfig.Snapshot{Keys: keys}).SigningKey() != replacement {
				t.Errorf("a gateway with %d keys signs with the lost one", len(keys))
			}
		}
	})
}
