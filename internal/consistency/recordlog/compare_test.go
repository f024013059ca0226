package recordlog

import (
	"testing"
	"time"
)

func TestNodesWithTheSameEvidenceSendOnlyASum(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a, _ := c.start("a"), c.start("b")
		c.importSightings(a, numbered(0, 10))
		c.pass(time.Minute)
		c.with(func() { c.sent = 0 })
		c.pass(time.Minute)
		c.with(func() {
			if c.sent == 0 || c.sent > 200 {
				t.Errorf("the requests of a minute have %d bytes, want 1 to 200", c.sent)
			}
		})
	})
}

func TestMissedEvidenceIsPulledInTheNextComparison(t *testing.T) {
	t.Parallel()
	inCluster(t, func(t *testing.T, c *cluster) {
		t.Helper()
		a, b := c.start("a"), c.start("b")
		c.pass(time.Minute)
		missed := numbered(0, 10)
		a.receive(missed.proto(), false) // as from a push that missed b
		c.pass(compareInterval)
		c.wantSightings(b, 10)
	})
}
