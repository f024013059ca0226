package copies_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/node/copies"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func leavingNode(id string) ring.Member {
	m := ringtest.Node(id, id[:1])
	m.State = ring.Leaving
	return m
}

func TestAnnouncementFromAnotherRegionIsAcceptedOnlyIfThatWholeRegionIsLeaving(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		view := ringtest.View(t, ringtest.Node("a1", "a"), leavingNode("b1"), leavingNode("c1"), ringtest.Node("c2", "c"))
		r := newRig(t, view, copies.Config{})
		for holder, want := range map[string]ringmodv1.Outcome{"b1": wanted, "c1": declined} {
			resp, err := r.announce(t.Context(), &ringmodv1.AnnounceRequest{Holder: holder, Copies: []*ringmodv1.Copy{copyOf(modName(1), "x")}})
			if err != nil || resp.GetOutcomes()[0] != want || !resp.GetSupportsHandover() {
				t.Errorf("from %s: %v, %v, want %v", holder, resp, err, want)
			}
		}
	})
}

func TestDocumentInAnAnnouncementIsNotStoredIfAMemberOtherThanTheHolderSentIt(t *testing.T) {
	t.Parallel()
	const list, body = "example.com/m/@v/list", "v1.0.0\n"
	for caller, want := range map[string]ringmodv1.Outcome{"a2": held, "": held, "g1": wanted} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, viewOf(t, "a1", "a2"), copies.Config{Caller: func(context.Context) string { return caller }})
			c := copyOf(list, body)
			c.Age = durationpb.New(30 * 24 * time.Hour)
			resp, err := r.announce(t.Context(), &ringmodv1.AnnounceRequest{
				Holder: "a2", Copies: []*ringmodv1.Copy{c}, Documents: map[string][]byte{list: []byte(body)}, Wait: true,
			})
			doc, _ := r.node.mem.Document(list)
			if err != nil || resp.GetOutcomes()[0] != want || (string(doc.Body) == body) != (want == held) {
				t.Errorf("caller %q: %v, %v, stored %q, want %v", caller, resp, err, doc.Body, want)
			}
		})
	}
}

func TestAnnounceWithVerifyFlagConfirmsOnlyIntactFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	disk, err := store.OpenDisk(store.DiskConfig{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	view := viewOf(t, "a1", "a2")
	k := copies.New(copies.Config{Self: "a1", Region: "a", View: func() *ring.View { return view }, Store: disk, Documents: disk})
	k.Use(&fakeNode{mem: storetest.NewDisk(t)})
	for i, test := range []struct {
		name   string
		damage func(path string) error
		want   ringmodv1.Outcome
	}{
		{"intact", func(string) error { return nil }, held},
		{"missing", os.Remove, wanted},
		{"corrupt", func(path string) error { return os.WriteFile(path, []byte("evil"), 0o644) }, wanted},
	} {
		if err := put(disk, modName(i), "good"); err != nil {
			t.Fatal(err)
		}
		if err := test.damage(filepath.Join(dir, "objects", modName(i))); err != nil {
			t.Fatal(err)
		}
		resp, err := k.Announce(t.Context(), &ringmodv1.AnnounceRequest{Holder: "a2", Copies: []*ringmodv1.Copy{copyOf(modName(i), "good")}, Verify: true})
		if err != nil || resp.GetOutcomes()[0] != test.want {
			t.Errorf("%s: %v, %v, want %v", test.name, resp, err, test.want)
		}
	}
}
