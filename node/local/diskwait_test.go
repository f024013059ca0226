package local

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyADiskWaitThatLastsIsStuck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var w DiskWait
		done := BeginDiskWait(w.With(t.Context()))
		atFirst := w.IsStuck()
		time.Sleep(time.Second)
		later := w.IsStuck()
		done()
		if afterwards := w.IsStuck(); atFirst || !later || afterwards {
			t.Errorf("stuck at first: %t, after a second: %t, afterwards: %t", atFirst, later, afterwards)
		}
	})
}
