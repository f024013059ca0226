package scrub_test

import (
	"context"
	"errors"
	"io/fs"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
)

// fakeArchive is the content of every archived file, or one of the states below.
type fakeArchive string

const archiveEmpty, archiveDown, archiveDamaged fakeArchive = "empty", "down", "damaged"

func (a fakeArchive) Open(context.Context, target.Target, bool) (*cacheapi.Object, error) {
	switch a {
	case archiveEmpty:
		return nil, fs.ErrNotExist
	case archiveDown:
		return nil, &cacheapi.Error{Reason: cacheapi.Broken}
	case archiveDamaged:
		return nil, &cacheapi.Error{Reason: cacheapi.Mismatch}
	}
	return object([]byte(a)), nil
}

func (a fakeArchive) Hash(ctx context.Context, t target.Target) (string, error) {
	obj, err := a.Open(ctx, t, true)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return obj.H1, nil
}

func TestRepairPrefersTheArchiveToAConflictingCopy(t *testing.T) {
	t.Parallel()
	for archive, want := range map[fakeArchive]string{
		"ours": "ours", "theirs": "theirs", "third": "", archiveDown: "", archiveEmpty: "theirs", archiveDamaged: "theirs",
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			w.archive = archive
			_ = w.disk.put(conflictZip, []byte("ours"), store.Proof{H1: hash([]byte("ours"))})
			w.putOnPeer("n2", conflictZip, []byte("theirs"))
			w.disk.corrupt(conflictZip)
			w.run(nil).Suspect(conflictZip)
			settle()
			w.wantStored(conflictZip, []byte(want))
		})
	}
}

func TestArchivedCopyWinsAConflictUnlessTheChecksumDatabaseConfirmsTheOther(t *testing.T) {
	t.Parallel()
	const newer, older = 0, 2 * time.Hour
	for _, tt := range []struct {
		archive   fakeArchive
		theirAge  time.Duration
		confirmed map[string]bool
		want      string
	}{
		{"ours", older, nil, "ours"},
		{"theirs", newer, nil, "theirs"},
		{"ours", newer, map[string]bool{hash([]byte("theirs")): true}, "theirs"},
		{archiveDown, older, nil, "ours"},
		{archiveEmpty, older, nil, "theirs"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w, theirs := newTestEnv(t), []byte("theirs")
			w.archive, w.confirmed = tt.archive, tt.confirmed
			_ = w.disk.put(conflictZip, []byte("ours"), store.Proof{H1: hash([]byte("ours"))})
			w.putOnPeer("n2", conflictZip, theirs)
			time.Sleep(time.Hour)
			w.resolveConflict(conflictZip, theirs, hash(theirs), tt.theirAge)
			w.wantStored(conflictZip, []byte(tt.want))
		})
	}
}
