package archiver

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/store/table/tabletest"
)

func TestDamagedTableOfVersionsIsIncompleteUntilTheArchiveIsListedAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const key = lib + "@v/v1.0.0"
		w, db := newFixture(t), &tabletest.DB{}
		defer w.close()
		w.storeFiles(key + ".mod")
		time.Sleep(time.Hour)
		w.stop()
		w.tables = db
		w.start()
		time.Sleep(time.Second)

		if db.Corrupt(ContentsTable, key); w.keeper.Contents().Sync() {
			t.Error("the table counts as complete")
		}
		time.Sleep(damageInterval)
		if rows, _ := db.Get(ContentsTable, key); rows[0] == nil || !w.keeper.Contents().Sync() {
			t.Error("the row was not restored")
		}
	})
}
