package purge_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// withCounter returns an option that sets Config.Held to a function that lists the matching
// versions on d.
func withCounter(d *disk) func(*purge.Config) {
	return func(cfg *purge.Config) {
		cfg.Held = func(_ context.Context, name string, prefix bool) (versions []string, more bool, err error) {
			for _, stored := range d.stored() {
				if t, err := target.Parse(stored); err == nil && (stored == name || prefix && strings.HasPrefix(stored, name)) {
					versions = append(versions, t.Module().String())
				}
			}
			return versions, false, nil
		}
	}
}

func TestPurgeReportsTheVersionsThatWereCached(t *testing.T) {
	t.Parallel()
	const version = "example.com/m@v1.0.0"
	for name, row := range map[string]struct {
		onA, onB               []string // objects on each node's disk
		noCounter, unreachable bool     // node "b" cannot count its versions, or cannot be reached
		lift                   bool
		versions               []string
		unknown                []string
	}{
		"cached on both nodes":       {onA: []string{bad, good}, onB: []string{bad}, versions: []string{version}},
		"cached on the other node":   {onB: []string{bad}, versions: []string{version}},
		"not cached":                 {onA: []string{good}},
		"one node cannot count":      {onA: []string{good}, onB: []string{bad}, noCounter: true, unknown: []string{"b"}},
		"one node is unreachable":    {onA: []string{bad}, onB: []string{bad}, unreachable: true, versions: []string{version}, unknown: []string{"b"}},
		"a lift reports no versions": {onA: []string{good}, lift: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newCluster(t, "a", "b")
			diskA, diskB := newDisk(t, row.onA...), newDisk(t, row.onB...)
			a := w.start("a", diskA, withCounter(diskA))
			if row.noCounter {
				w.start("b", diskB)
			} else {
				w.start("b", diskB, withCounter(diskB))
			}
			time.Sleep(3 * time.Second)
			if row.unreachable {
				w.Split(1, "b")
			}
			resp, err := a.Purge(t.Context(), names(t, "example.com/m", "v1.0.0"), false, "", false)
			if row.lift && err == nil {
				resp, err = a.Purge(t.Context(), names(t, "example.com/m", "v1.0.0"), true, "", false)
			}
			if err != nil {
				t.Fatal(err)
			}
			h := resp.GetHeld()
			if (h == nil) != row.lift || !slices.Equal(h.GetVersions(), row.versions) || !slices.Equal(h.GetUnknown(), row.unknown) {
				t.Errorf("%s: got %v, want versions %q and unknown nodes %q", name, h, row.versions, row.unknown)
			}
		})
	}
}

func TestNodeThatHangsWhileCountingVersionsDoesNotDelayAPurgeOnOtherNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, "a", "b", "c")
		a, b := w.start("a", newDisk(t, bad)), w.start("b", newDisk(t, bad))
		w.start("c", newDisk(t, bad), func(cfg *purge.Config) {
			cfg.Held = func(ctx context.Context, _ string, _ bool) ([]string, bool, error) {
				<-ctx.Done()
				return nil, false, ctx.Err()
			}
		})
		time.Sleep(3 * time.Second)
		responses := make(chan *ringmodv1.PurgeResponse, 1)
		go func() {
			resp, err := a.Purge(t.Context(), names(t, "example.com/m", "v1.0.0"), false, "", false)
			if err != nil {
				t.Error(err)
			}
			responses <- resp
		}()
		time.Sleep(100 * time.Millisecond)
		wantStored(t, a)
		wantStored(t, b)
		if resp := <-responses; !slices.Equal(resp.GetConfirmed(), []string{"a", "b", "c"}) || !slices.Contains(resp.GetHeld().GetUnknown(), "c") {
			t.Errorf("got %v, want all nodes confirmed and c's versions unknown", resp)
		}
	})
}

// Nodes delete from the archive as soon as they receive a purge, so the archived versions must be
// counted first. If the archive is unreachable, the response lists it as unknown.
func TestPurgeCountsArchivedVersionsBeforeDeletingThem(t *testing.T) {
	t.Parallel()
	for _, down := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newCluster(t, "a", "b")
			var nodes []*keeper
			archived := func(cfg *purge.Config) {
				cfg.Archived = func(context.Context, string, bool) ([]string, bool, error) {
					if down {
						return nil, false, errors.New("connection refused")
					}
					if slices.ContainsFunc(nodes, func(k *keeper) bool { return k.set.Purged(bad) }) {
						return nil, false, nil
					}
					return []string{"example.com/m@v1.0.0"}, false, nil
				}
			}
			for _, id := range []string{"a", "b"} {
				d := newDisk(t, good)
				nodes = append(nodes, w.start(id, d, withCounter(d), archived))
			}
			time.Sleep(3 * time.Second)
			resp, err := nodes[0].Purge(t.Context(), names(t, "example.com/m", "v1.0.0"), false, "", false)
			if err != nil {
				t.Fatal(err)
			}
			h := resp.GetHeld()
			if down && !slices.Equal(h.GetUnknown(), []string{"the archive"}) || !down && !slices.Equal(h.GetVersions(), []string{"example.com/m@v1.0.0"}) {
				t.Errorf("down: %v, got %v", down, h)
			}
		})
	}
}
