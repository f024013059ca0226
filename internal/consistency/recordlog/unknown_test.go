package recordlog

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	"github.com/ringmod/ringmod/internal/target"
)

func TestRecordsAreUnknownRatherThanEmptyUntilTheyAreLoaded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := New(Config{Tables: &tabletest.DB{}})
		if got, err := l.Hashes(t.Context(), target.MustParse(privatePath+"/@v/v1.0.0.zip")); !errors.Is(err, errLoading) {
			t.Errorf("Hashes returned %q, %v", got, err)
		}
		if got, err := l.Retracting(t.Context(), privatePath); !errors.Is(err, errLoading) {
			t.Errorf("Retracting returned %q, %v", got, err)
		}
	})
}

func TestUnreadableModFileMayRetractVersions(t *testing.T) {
	t.Parallel()
	files := []store.Entry{{Name: publicPath + "/@v/v1.0.0.mod", Proof: store.Proof{Verified: true}}}
	if got := New(Config{Disk: storetest.NewDisk(t)}).withoutPlainMods(t.Context(), files); len(got) != 1 {
		t.Errorf("got %v", got)
	}
}
