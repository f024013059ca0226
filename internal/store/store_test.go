package store_test

import (
	"testing"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/storetest"
)

func TestDiskPassesTheConformanceSuite(t *testing.T) {
	t.Parallel()
	storetest.Test(t, func(t *testing.T) (store.Store, store.Documents) {
		t.Helper()
		d := storetest.OpenDisk(t, store.DiskConfig{Place: storetest.Place})
		return d, d
	})
}
