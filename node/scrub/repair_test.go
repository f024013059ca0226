package scrub_test

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/scrub"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestRepairPrefersPeersAndFallsBackToUpstream(t *testing.T) {
	t.Parallel()
	const object = "example.com/m001/@v/v1.0.0.zip"
	good, other := []byte("good"), []byte("another")
	for _, tt := range []struct {
		name      string
		confirmed map[string]bool
		peers     map[string][]byte
		upstream  []byte
		want      []byte
		fetches   bool
	}{
		{name: "another node has it", peers: map[string][]byte{"n3": good}, upstream: good, want: good},
		{name: "one of two has it", peers: map[string][]byte{"n2": other, "n3": good}, upstream: other, want: good},
		{name: "only upstream has it", upstream: good, want: good, fetches: true},
		{name: "upstream has different content", upstream: other, fetches: true},
		{name: "no node has it", fetches: true},
		{name: "a peer has different content", peers: map[string][]byte{"n2": other}, upstream: good, want: other},
		{
			name: "a peer has content that the checksum database contradicts", peers: map[string][]byte{"n2": other}, confirmed: map[string]bool{hash(good): true},
			upstream: good, want: good, fetches: true,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newTestEnv(t)
				w.confirmed = tt.confirmed
				_ = w.disk.put(object, good, store.Proof{H1: hash(good)})
				for node, data := range tt.peers {
					w.putOnPeer(node, object, data)
				}
				w.upstream = map[string][]byte{}
				if tt.upstream != nil {
					w.upstream[object] = tt.upstream
				}
				w.run(nil)
				w.disk.quarantine(object, true)
				settle()
				w.wantStored(object, tt.want)
				if got := len(w.requests()) > 0; got != tt.fetches {
					t.Errorf("fetched from upstream: %v, want %v", got, tt.fetches)
				}
			})
		})
	}
}

// While the disk is full, nothing is fetched, and ScrubNow reports why the object was not repaired.
func TestRepairIsDeferredWhileTheDiskIsFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		_ = w.disk.put(name(1), []byte("good"), store.Proof{})
		w.disk.corrupt(name(1))
		w.upstream = map[string][]byte{name(1): []byte("good")}
		w.disk.setFaults(errors.New("no space left"))
		s := w.run(nil)
		time.Sleep(time.Second)
		var found []scrub.Finding
		_ = s.ScrubNow(t.Context(), 0, true, func(p scrub.Progress) error { found = append(found, p.Findings...); return nil })
		if len(found) != 1 || found[0].Repaired || !strings.Contains(found[0].Text, "no space left") || len(w.requests()) > 0 {
			t.Errorf("found %v, requested %v from upstream", found, w.requests())
		}
		w.disk.setFaults(nil)
		settle()
		settle()
		w.wantStored(name(1), []byte("good"))
	})
}

func TestFailedRepairIsRetriedWithBackoffAndEventuallyAbandoned(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		for i := range 2 {
			_ = w.disk.put(name(i), []byte("good"), store.Proof{})
		}
		w.run(nil)
		w.disk.quarantine(name(0), true)
		w.disk.quarantine(name(1), true)
		time.Sleep(2 * day)
		if n := len(w.requests()); n < 20 || n > 60 {
			t.Errorf("%d attempts in two days", n)
		}
		w.putOnPeer("n2", name(0), []byte("good"))
		time.Sleep(7 * time.Hour)
		synctest.Wait()
		w.wantStored(name(0), []byte("good"))
		time.Sleep(30 * day)
		if _, err := w.disk.Lost(name(1)); err == nil {
			t.Error("the loss is still recorded after 30 days")
		}
	})
}

func TestConflictIsDecidedByTheChecksumDatabaseOrElseForTheOlderCopy(t *testing.T) {
	t.Parallel()
	const object = "example.com/m001/@v/v1.0.0.zip"
	ours, theirs := []byte("ours"), []byte("theirs")
	sameH1 := []byte("ours, packed in another way")
	for _, tt := range []struct {
		name      string
		confirmed map[string]bool
		sumdbErr  error
		theirs    []byte
		age       time.Duration // age of the peer's copy; the local one is an hour old
		want      string
	}{
		{name: "ours is confirmed", confirmed: map[string]bool{hash(ours): true}, age: 2 * time.Hour, want: "kept"},
		{name: "theirs is confirmed", confirmed: map[string]bool{hash(theirs): true}, age: time.Minute, want: "replaced"},
		{name: "both are confirmed, theirs is older", confirmed: map[string]bool{hash(ours): true}, theirs: sameH1, age: 2 * time.Hour, want: "replaced"},
		{name: "unknown to the database, ours is older", age: 30 * time.Minute, want: "kept"},
		{name: "unknown to the database, theirs is older", age: 90 * time.Minute, want: "replaced"},
		{name: "the database is unavailable", sumdbErr: &cacheapi.Error{Reason: cacheapi.Broken}, age: 2 * time.Hour, want: "undecided"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w, reg := newTestEnv(t), prometheus.NewRegistry()
				w.confirmed, w.sumdbErr = tt.confirmed, tt.sumdbErr
				_ = w.disk.put(object, ours, store.Proof{H1: hash(ours)})
				data := theirs
				if tt.theirs != nil {
					data = tt.theirs
				}
				w.putOnPeer("n2", object, data)
				s := w.run(reg)
				time.Sleep(time.Hour)
				sum := sha256.Sum256(data)
				for range 3 { // duplicate reports must count once
					s.Conflict(target.MustParse(object), "n2", &ringmodv1.Copy{Target: object, Sha256: sum[:], H1: hash(data), StoredAge: durationpb.New(tt.age)})
				}
				settle()
				if got := counterValue(t, reg, "ringmod_scrub_conflicts_total", tt.want); got != 1 {
					t.Errorf("%v conflicts %s, want 1", got, tt.want)
				}
				if tt.want == "replaced" {
					w.wantStored(object, data)
					if !bytes.Equal(w.disk.quarantined[object], ours) {
						t.Error("the replaced copy is not in quarantine")
					}
				} else {
					w.wantStored(object, ours)
				}
				if announced := len(w.announced) == 1 && w.announced[0] == "n2 "+object; announced != (tt.want == "kept") {
					t.Errorf("announced %q", w.announced)
				}
			})
		})
	}
}

func TestScrubberRunsAtMostTwoChecksAtATimeDuringAFloodOfReports(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.disk.maxChecks = 2 // one goroutine checks conflicting copies, and another checks suspect objects
		s := w.run(nil)
		for i := range 5000 {
			s.Conflict(target.MustParse(name(i)), "n2", &ringmodv1.Copy{Target: name(i), Sha256: make([]byte, 32)})
			s.Conflict(target.MustParse(name(i)), "n2", &ringmodv1.Copy{Target: name(i), Sha256: make([]byte, 5)})
			s.Suspect(name(i))
		}
		settle()
	})
}

func TestConflictWithAHungPeerIsCountedAsUndecided(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, reg := newTestEnv(t), prometheus.NewRegistry()
		_ = w.disk.put(name(1), []byte("ours"), store.Proof{})
		w.run(reg).Conflict(target.MustParse(name(1)), "hung", &ringmodv1.Copy{Sha256: make([]byte, sha256.Size), StoredAge: durationpb.New(time.Hour)})
		time.Sleep(time.Hour)
		if got := counterValue(t, reg, "ringmod_scrub_conflicts_total", "undecided"); got != 1 {
			t.Errorf("%v undecided conflicts, want 1", got)
		}
	})
}
