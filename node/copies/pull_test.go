package copies_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/copies"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func replicas(t testing.TB, view *ring.View, name string) []string {
	t.Helper()
	var ids []string
	for _, i := range view.Next().Replicas("a", ring.OfTarget(target.MustParse(name))) {
		ids = append(ids, view.Member(i).ID)
	}
	return ids
}

func TestAnnouncedObjectsArePulledAndNotAnnouncedAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, viewOf(t, "a1", "a2", "b1"), copies.Config{})
		req := &ringmodv1.AnnounceRequest{Holder: "a2"}
		for i := range 50 {
			name, data := modName(i), fmt.Sprint("mod ", i)
			r.peers.objects[name] = []byte(data)
			req.Copies = append(req.Copies, copyOf(name, data))
		}
		resp, err := r.announce(t.Context(), req)
		if err != nil || slices.ContainsFunc(resp.GetOutcomes(), func(o ringmodv1.Outcome) bool { return o != wanted }) {
			t.Fatalf("%v, %v, want all wanted", resp, err)
		}
		synctest.Wait()
		resp, err = r.announce(t.Context(), req)
		if err != nil || slices.ContainsFunc(resp.GetOutcomes(), func(o ringmodv1.Outcome) bool { return o != held }) {
			t.Fatalf("%v, %v, want all held", resp, err)
		}
		time.Sleep(time.Minute)
		if total, peak := r.peers.pulls(); total != 50 || peak > 4 {
			t.Errorf("%d pulls, want 50; %d concurrently, want at most 4", total, peak)
		}
		if got := r.peers.names(); len(got) > 0 {
			t.Errorf("pulled objects were announced again: %v", got)
		}
		if resp.GetViewDigest() != r.view.Digest() || resp.GetViewSeq() != r.view.Seq() {
			t.Errorf("view %d %d", resp.GetViewDigest(), resp.GetViewSeq())
		}
	})
}

func TestAnnounceReturnsAnOutcomePerCopyAndRejectsInvalidRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		view := viewOf(t, "a1", "a2", "a3", "a4", "b1")
		r := newRig(t, view, copies.Config{})
		ours, theirs := "", ""
		for i := 0; ours == "" || theirs == ""; i++ {
			if slices.Contains(replicas(t, view, modName(i)), "a1") {
				ours = modName(i)
			} else {
				theirs = modName(i)
			}
		}
		lookup := "sumdb/sum.example.com/lookup/example.com/m@v1.0.0"
		for i := 1; !slices.Contains(replicas(t, view, lookup), "a1"); i++ {
			lookup = fmt.Sprintf("sumdb/sum.example.com/lookup/example.com/m@v1.0.%d", i)
		}
		bad := func(change func(c *ringmodv1.Copy)) *ringmodv1.Copy {
			c := copyOf(ours, "x")
			change(c)
			return c
		}
		for _, name := range []string{ours, lookup} {
			if err := put(r.node.mem, name, "x"); err != nil {
				t.Fatal(err)
			}
		}
		for _, test := range []struct {
			name   string
			holder string
			copy   *ringmodv1.Copy
			want   ringmodv1.Outcome
		}{
			{"already stored", "a2", copyOf(ours, "x"), held},
			{"different content", "a2", copyOf(ours, "y"), conflict},
			{"lookup with a different tree head", "a2", copyOf(lookup, "y"), held},
			{"not a replica", "a2", copyOf(theirs, "x"), declined},
			{"unknown holder", "a9", copyOf(ours, "y"), declined},
			{"holder in another region", "b1", copyOf(ours, "y"), declined},
			{"empty copy", "a2", &ringmodv1.Copy{}, declined},
			{"no digest", "a2", bad(func(c *ringmodv1.Copy) { c.Sha256 = nil }), declined},
			{"too large", "a2", bad(func(c *ringmodv1.Copy) { c.Size = 1 << 40 }), declined},
			{"path traversal", "a2", bad(func(c *ringmodv1.Copy) { c.Target = "../../etc/passwd" }), declined},
			{"tree head", "a2", bad(func(c *ringmodv1.Copy) { c.Target = "sumdb/sum.example.com/latest" }), declined},
		} {
			resp, err := r.announce(t.Context(), &ringmodv1.AnnounceRequest{Holder: test.holder, Copies: []*ringmodv1.Copy{test.copy}})
			if err != nil || resp.GetOutcomes()[0] != test.want {
				t.Errorf("%s: %v, %v, want %v", test.name, resp, err, test.want)
			}
		}
		for _, req := range []*ringmodv1.AnnounceRequest{
			{Holder: "a2"},
			{Holder: "a1", Copies: []*ringmodv1.Copy{copyOf(ours, "x")}},
			{Holder: "", Copies: []*ringmodv1.Copy{copyOf(ours, "x")}},
			{Holder: "a2", Copies: make([]*ringmodv1.Copy, 1025)},
		} {
			if resp, err := r.announce(t.Context(), req); status.Code(err) != codes.InvalidArgument {
				t.Errorf("%d copies of %q: %v, %v", len(req.GetCopies()), req.GetHolder(), resp, err)
			}
		}
		if entry, err := r.node.mem.Stat(ours); err != nil || entry.Size != 1 || r.pullCount() != 0 {
			t.Errorf("%+v, %v, %d pulls", entry, err, r.pullCount())
		}
	})
}

func TestAnnouncementOfAStoredObjectIsConfirmedOrReportedAsAConflict(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		unwanted, other := modName(1), modName(2)
		var conflicts []string
		r := newRig(t, viewOf(t, "a1", "a2"), copies.Config{
			Declines: func(t target.Target, _ *ringmodv1.Copy) bool { return t.String() == unwanted },
			OnConflict: func(t target.Target, holder string, _ *ringmodv1.Copy) {
				conflicts = append(conflicts, t.String()+" "+holder)
			},
		})
		announce := func(name, data string, want ringmodv1.Outcome) {
			t.Helper()
			resp, err := r.announce(t.Context(), &ringmodv1.AnnounceRequest{Holder: "a2", Copies: []*ringmodv1.Copy{copyOf(name, data)}})
			if err != nil || resp.GetOutcomes()[0] != want {
				t.Errorf("%s: %v, %v, want %v", name, resp, err, want)
			}
		}
		announce(unwanted, "x", declined)
		for _, name := range []string{unwanted, other} {
			if err := put(r.node.mem, name, "x"); err != nil {
				t.Fatal(err)
			}
		}
		announce(unwanted, "x", held)
		announce(other, "y", conflict)
		if want := []string{other + " a2"}; !slices.Equal(conflicts, want) || r.pullCount() != 0 {
			t.Errorf("conflicts %q, want %q, and %d pulls", conflicts, want, r.pullCount())
		}
	})
}

func TestPullRunsAtMostFourConcurrentTransfersAndSkipsStoredObjects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, viewOf(t, "a1", "a2"), copies.Config{})
		var wg sync.WaitGroup
		for i := range 20 {
			name, data := modName(i), fmt.Sprint("mod ", i)
			r.peers.set(func() { r.peers.objects[name] = []byte(data) })
			wg.Go(func() {
				if pulled, err := r.Pull(t.Context(), target.MustParse(name), sha256.Sum256([]byte(data)), "a2"); !pulled || err != nil {
					t.Errorf("%s: %v, %v", name, pulled, err)
				}
			})
		}
		wg.Wait()
		if total, peak := r.peers.pulls(); total != 20 || peak > 4 {
			t.Errorf("%d pulls, %d concurrently", total, peak)
		}
		if pulled, err := r.Pull(t.Context(), target.MustParse(modName(1)), [32]byte{}, "a2"); pulled || err != nil {
			t.Errorf("stored object: %v, %v", pulled, err)
		}
		if pulled, err := r.Pull(t.Context(), target.MustParse(modName(99)), [32]byte{}, "a2"); pulled || err == nil {
			t.Errorf("object that no node has: %v, %v", pulled, err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		r.stop()
		cancel()
		if pulled, err := r.Pull(ctx, target.MustParse(modName(98)), [32]byte{}, "a2"); pulled || !errors.Is(err, context.Canceled) {
			t.Errorf("canceled after shutdown: %v, %v", pulled, err)
		}
	})
}

func TestAnnouncedDocumentIsWantedIfItIsNewerOrIsADifferentVersionList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const list, latest, ours, other = "example.com/m/@v/list", "example.com/m/@latest", "v1.0.0\n", "v1.1.0\n"
		r := newRig(t, viewOf(t, "a1", "a2"), copies.Config{})
		for _, name := range []string{list, latest} {
			if err := r.node.mem.PutDocument(name, store.Document{Body: []byte(ours), Fetched: time.Now()}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		for _, tt := range []struct {
			name, body string
			age        time.Duration
			want       ringmodv1.Outcome
		}{
			{list, ours, time.Second, wanted},
			{list, ours, time.Hour, held},
			{latest, other, time.Hour, held},
			{latest, other, time.Second, wanted},
			{list, other, time.Hour, wanted},
		} {
			c := copyOf(tt.name, tt.body)
			c.Age = durationpb.New(tt.age)
			resp, err := r.announce(t.Context(), &ringmodv1.AnnounceRequest{Holder: "a2", Copies: []*ringmodv1.Copy{c}})
			if err != nil || resp.GetOutcomes()[0] != tt.want {
				t.Errorf("%s %q of %v: %v, %v, want %v", tt.name, tt.body, tt.age, resp, err, tt.want)
			}
		}
	})
}

// A list that is announced during its pull may have more versions, so it is pulled once more from
// each holder. Immutable objects are pulled only once.
func TestListAnnouncedDuringItsPullIsPulledAgain(t *testing.T) {
	t.Parallel()
	for name, want := range map[string][]string{"example.com/m/@v/list": {"a2", "a3", "a2"}, modName(1): {"a2"}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, viewOf(t, "a1", "a2", "a3"), copies.Config{})
			r.peers.getDelay = time.Second
			r.peers.objects[name] = []byte("v1.0.0\n")
			for _, holder := range []string{"a2", "a3", "a3", "a2"} {
				c := copyOf(name, "v1.0.0\n")
				if _, err := r.announce(t.Context(), &ringmodv1.AnnounceRequest{Holder: holder, Copies: []*ringmodv1.Copy{c}}); err != nil {
					t.Fatal(err)
				}
				time.Sleep(100 * time.Millisecond)
			}
			time.Sleep(time.Minute)
			r.peers.mu.Lock()
			defer r.peers.mu.Unlock()
			if !slices.Equal(r.peers.from, want) {
				t.Errorf("%s was pulled from %q, want %q", name, r.peers.from, want)
			}
		})
	}
}

func TestAnnounceWithWaitFlagRespondsAfterThePullsEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, viewOf(t, "a1", "a2"), copies.Config{})
		data := string(make([]byte, 5000))
		r.peers.getDelay = 5 * time.Second
		r.peers.objects[modName(1)] = []byte(data)
		req := &ringmodv1.AnnounceRequest{Holder: "a2", Wait: true, Copies: []*ringmodv1.Copy{
			copyOf(modName(1), data), copyOf(modName(2), "not to be had"),
		}}
		start := time.Now()
		resp, err := r.announce(t.Context(), req)
		if want := []ringmodv1.Outcome{held, wanted}; err != nil || !slices.Equal(resp.GetOutcomes(), want) {
			t.Errorf("%v, %v, want %v", resp, err, want)
		}
		if took := time.Since(start); took < 4*time.Second || took > 6*time.Second {
			t.Errorf("took %v, want about 5 s", took)
		}
		r.peers.set(func() { r.peers.objects[modName(3)] = []byte(data) })
		req.Copies = []*ringmodv1.Copy{copyOf(modName(3), data)}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if resp, err := r.announce(ctx, req); status.Code(err) != codes.DeadlineExceeded {
			t.Errorf("%v, %v, want DeadlineExceeded", resp, err)
		}
	})
}

// A pull waits for a limited time while many fills are running. If it fails, or its content differs
// from the announced hash, nothing is stored until the next announcement.
func TestPullIsDelayedByFillsAndIsRetriedAfterTheNextAnnouncement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, viewOf(t, "a1", "a2"), copies.Config{})
		r.peers.objects[modName(1)] = []byte("x")
		r.node.set(40, nil)
		req := &ringmodv1.AnnounceRequest{Holder: "a2", Copies: []*ringmodv1.Copy{copyOf(modName(1), "x")}}
		announce := func(want ringmodv1.Outcome) {
			t.Helper()
			resp, err := r.announce(t.Context(), req)
			if err != nil || resp.GetOutcomes()[0] != want {
				t.Errorf("%v, %v, want %v", resp, err, want)
			}
		}
		announce(wanted)
		time.Sleep(4 * time.Second)
		if r.pullCount() != 0 {
			t.Error("pulled while many fills run")
		}
		announce(wanted)
		r.node.set(40, errFull)
		time.Sleep(4 * time.Second)
		if r.pullCount() != 1 {
			t.Errorf("%d pulls, want 1", r.pullCount())
		}
		r.node.set(0, nil)
		r.peers.set(func() { r.peers.objects[modName(1)] = []byte("y") })
		announce(wanted)
		time.Sleep(time.Second)
		if _, err := r.node.mem.Stat(modName(1)); err == nil {
			t.Error("stored content that differs from the announced hash")
		}
		r.peers.set(func() { r.peers.objects[modName(1)] = []byte("x") })
		announce(wanted)
		time.Sleep(time.Second)
		announce(held)
	})
}

func TestAnnounceIsRejectedWhenThePullQueueIsFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, viewOf(t, "a1", "a2"), copies.Config{})
		r.node.set(100, nil) // many fills, so that pulls stay queued
		full := false
		for call := 0; call < 20 && !full; call++ {
			req := &ringmodv1.AnnounceRequest{Holder: "a2"}
			for i := range 1024 {
				req.Copies = append(req.Copies, copyOf(modName(call*1024+i), "x"))
			}
			_, err := r.announce(t.Context(), req)
			full = status.Code(err) == codes.ResourceExhausted
			if err != nil && !full {
				t.Fatal(err)
			}
		}
		if !full {
			t.Error("the queue accepted 20 × 1024 pulls")
		}
		if _, err := r.announce(t.Context(), &ringmodv1.AnnounceRequest{Holder: "a2", Copies: make([]*ringmodv1.Copy, 1024)}); err == nil {
			t.Error("a full queue accepted another announcement")
		}
		r.stop()
	})
}

// FuzzAnnounce checks that Announce either rejects a request as invalid or returns one outcome per
// copy, and that it responds WANTED only if this node is a replica of the object.
func FuzzAnnounce(f *testing.F) {
	for _, req := range []*ringmodv1.AnnounceRequest{
		{Holder: "a2", Copies: []*ringmodv1.Copy{copyOf(modName(1), "x")}, ViewDigest: 1, ViewSeq: 2},
		{Holder: "a2", Copies: []*ringmodv1.Copy{copyOf("sumdb/sum.example.com/tile/8/0/000", "x"), {}, copyOf("example.com/m/@v/list", "x")}},
		{Holder: "..", Copies: []*ringmodv1.Copy{copyOf("../x", "")}},
	} {
		data, err := proto.Marshal(req)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	view := viewOf(f, "a1", "a2", "b1")
	f.Fuzz(func(t *testing.T, data []byte) {
		req := &ringmodv1.AnnounceRequest{}
		if proto.Unmarshal(data, req) != nil {
			return
		}
		req.Wait = false
		r := newRig(t, view, copies.Config{})
		defer r.stop()
		resp, err := r.announce(t.Context(), req)
		switch code := status.Code(err); {
		case err == nil && len(resp.GetOutcomes()) != len(req.GetCopies()):
			t.Errorf("got %d outcomes for %d copies", len(resp.GetOutcomes()), len(req.GetCopies()))
		case err != nil && code != codes.InvalidArgument && !errors.Is(err, context.Canceled):
			t.Errorf("%v", err)
		}
		for i, o := range resp.GetOutcomes() {
			name := req.GetCopies()[i].GetTarget()
			if o == wanted && !slices.Contains(replicas(t, view, name), "a1") {
				t.Errorf("%s is wanted, although a1 is not its replica", name)
			}
		}
	})
}

func TestPanicInAPullDoesNotStopLaterPulls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, viewOf(t, "a1", "a2", "b1"), copies.Config{})
		r.peers.objects[modName(0)] = []byte("mod 0")
		req := &ringmodv1.AnnounceRequest{Holder: "a2", Copies: []*ringmodv1.Copy{copyOf(modName(0), "mod 0")}}
		r.peers.panics = true
		for range 10 { // more than the number of pull workers
			if _, err := r.announce(t.Context(), req); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		r.peers.panics = false
		if _, err := r.announce(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if resp, err := r.announce(t.Context(), req); err != nil || resp.GetOutcomes()[0] != held {
			t.Errorf("%v, %v, want OUTCOME_HELD", resp, err)
		}
	})
}
