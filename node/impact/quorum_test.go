package impact

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestHistoryNeedsAMajorityOrHalfOfTheNodesAndAnEntry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const up, down = "n2", "n3"
		c := newCluster(t)
		c.nodes[down].down = true
		n, now := c.nodes["n1"], []uint32{uint32(time.Now().Unix())}
		for _, tie := range []error{errNoQuorum, nil} {
			for _, tt := range []struct {
				others []string
				want   error
			}{
				{nil, nil},
				{[]string{up, down}, nil},
				{[]string{down}, tie},
				{[]string{up, down, down}, tie},
				{[]string{down, down}, errNoQuorum},
			} {
				if err := n.pullHistory(t.Context(), tt.others); !errors.Is(err, tt.want) {
					t.Errorf("%v: got %v, want %v", tt.others, err, tt.want)
				}
			}
			if err := n.mergeHistory(t.Context(), &ringmodv1.FindingHistory{Keys: []uint64{1}, First: now, Last: now}); err != nil {
				t.Fatal(err)
			}
		}
	})
}
