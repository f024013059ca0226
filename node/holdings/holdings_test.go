package holdings

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/ring"
)

func TestUnreachableCopyIsRuledOutOnlyByTheIndexOrByAllNodes(t *testing.T) {
	t.Parallel()
	zip, err := target.Parse("corp.test/m/@v/v1.0.0.zip")
	if err != nil {
		t.Fatal(err)
	}
	down := errors.New("no response")
	for _, tt := range []struct {
		name      string
		indexed   []string
		readable  bool
		joinError error
		want      bool
	}{
		{"indexed, node down", []string{"v1.0.0"}, true, down, true},
		{"indexed, all nodes up", []string{"v1.0.0"}, true, nil, false},
		{"not indexed, node down", []string{"v1.1.0"}, true, down, false},
		{"index unavailable, node down", nil, false, down, true},
		{"index unavailable, all nodes up", nil, false, nil, false},
	} {
		for _, archives := range []bool{false, true} {
			c := &Cluster{
				Peers:     peersync.Cluster{View: func() *ring.View { return nil }},
				JoinError: func() error { return tt.joinError },
				Index:     func(string) ([]string, bool) { return tt.indexed, tt.readable },
				Archives:  archives,
			}
			if got := c.MayHaveUnreachableCopy(t.Context(), zip); got != tt.want {
				t.Errorf("%s, archive %t: got %t, want %t", tt.name, archives, got, tt.want)
			}
		}
	}
}

func TestOnlyACompleteSearchWaitsForASlowNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for name, complete := range map[string]bool{"quick": false, "complete": true} {
			_, err := peers{healthy, {far: true, slowness: 5 * time.Second}}.cluster(t).Holdings(t.Context(), complete, zipFile)
			wantBusy(t, name, err, !complete)
		}
	})
}
