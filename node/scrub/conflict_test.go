package scrub_test

import (
	"crypto/sha256"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// resolveConflict reports that n2 has other content for a file, and waits for the decision.
func (w *testEnv) resolveConflict(name string, theirs []byte, h1 string, age time.Duration) {
	sum := sha256.Sum256(theirs)
	w.run(nil).Conflict(target.MustParse(name), "n2", &ringmodv1.Copy{Sha256: sum[:], H1: h1, StoredAge: durationpb.New(age)})
	settle()
}

const conflictZip, conflictMod = "a.b/c/@v/v1.0.0.zip", "a.b/c/@v/v1.0.0.mod"

func TestBothNodesChooseTheLowerDigestAmongCopiesOfSimilarAge(t *testing.T) {
	t.Parallel()
	lower, higher := []byte("b"), []byte("a") // SHA-256 3e23… and ca97…
	for _, pair := range [][2][]byte{{lower, higher}, {higher, lower}} {
		synctest.Test(t, func(t *testing.T) {
			w, ours, theirs := newTestEnv(t), pair[0], pair[1]
			_ = w.disk.put(conflictZip, ours, store.Proof{H1: hash(ours)})
			w.putOnPeer("n2", conflictZip, theirs)
			w.resolveConflict(conflictZip, theirs, hash(theirs), 30*time.Second)
			w.wantStored(conflictZip, lower)
		})
	}
}

func TestModFileIsReplacedOrRemovedWithTheContentOfItsZip(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ reported, zip, mod, wantZip, wantMod string }{
		{"theirs", "theirs", "their mod", "theirs", "their mod"},
		{"theirs", "theirs", "", "theirs", ""},
		{"ours, repacked", "ours, repacked", "", "ours, repacked", "our mod"},
		{"theirs", "changed since", "their mod", "ours", "our mod"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			_ = w.disk.put(conflictZip, []byte("ours"), store.Proof{H1: hash([]byte("ours"))})
			_ = w.disk.put(conflictMod, []byte("our mod"), store.Proof{})
			w.putOnPeer("n2", conflictZip, []byte(tt.zip))
			if tt.mod != "" {
				w.putOnPeer("n2", conflictMod, []byte(tt.mod))
			}
			w.resolveConflict(conflictZip, []byte(tt.reported), hash([]byte(tt.reported)), time.Hour)
			w.wantStored(conflictZip, []byte(tt.wantZip))
			w.wantStored(conflictMod, []byte(tt.wantMod))
		})
	}
}

func TestModFileThatMatchesTheZipWinsOverAnOlderOne(t *testing.T) {
	t.Parallel()
	ours, theirs := []byte("module a.b/c // ours\n"), []byte("module a.b/c // theirs\n")
	for theirAge, inZip := range map[time.Duration][]byte{2 * time.Hour: ours, 0: theirs} {
		synctest.Test(t, func(t *testing.T) {
			zip, err := upstreamtest.Module{Path: "a.b/c", Version: "v1.0.0", Files: map[string]string{"go.mod": string(inZip)}}.File(".zip")
			if err != nil {
				t.Fatal(err)
			}
			w := newTestEnv(t)
			_ = w.disk.put(conflictMod, ours, store.Proof{H1: modhash.Mod(ours)})
			w.putOnPeer("n2", conflictMod, theirs)
			w.putOnPeer("n2", conflictZip, zip)
			time.Sleep(time.Hour)
			w.resolveConflict(conflictMod, theirs, modhash.Mod(theirs), theirAge)
			w.wantStored(conflictMod, inZip)
		})
	}
}

func TestModFileThatTheChecksumDatabaseConfirmsWinsOverAnOlderOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, ours, theirs := newTestEnv(t), []byte("ours"), []byte("theirs")
		w.confirmed = map[string]bool{hash(ours): true}
		_ = w.disk.put(conflictMod, ours, store.Proof{H1: hash(ours)})
		w.putOnPeer("n2", conflictMod, theirs)
		w.resolveConflict(conflictMod, theirs, hash(theirs), time.Hour)
		w.wantStored(conflictMod, ours)
	})
}
