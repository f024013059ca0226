package clusterstate

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/ring"
)

// memTable is a single table, for one goroutine at a time.
type memTable struct {
	table.DB

	rows map[string][]byte
}

func (m memTable) Get(_ string, keys ...string) (values [][]byte, _ error) {
	for _, key := range keys {
		values = append(values, m.rows[key])
	}
	return values, nil
}

func (m memTable) Apply(changes ...table.Change) error {
	for _, c := range changes {
		m.rows[c.Key] = c.Value
	}
	return nil
}

func TestRestartedNodeKeepsLearnedPatternsWhileASavedNodeIsMissing(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		nodes    map[int]ring.State // that n1 finds after its restarts, all without the pattern
		keptFor  time.Duration
		wantKept string
	}{
		"alone":                    {nil, MaxAge, "corp.example.com"},
		"in a majority":            {map[int]ring.State{2: ring.Active}, minorityWait, "corp.example.com"},
		"all nodes respond":        {map[int]ring.State{2: ring.Active, 3: ring.Active}, time.Minute, ""},
		"the others are forgotten": {map[int]ring.State{2: ring.Forgotten, 3: ring.Forgotten}, time.Minute, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cfg := Config{Cluster: "ringmod", Self: "n1", Tables: memTable{rows: map[string][]byte{}}}
				n := start(t, cfg)
				n.setNode(1, ring.Active, &message{})
				n.setNode(2, ring.Active, &message{})
				n.setNode(3, ring.Active, &message{Private: "corp.example.com"})
				for range 2 {
					n.stop()
					n = start(t, cfg)
					n.setNode(1, ring.Active, &message{})
				}
				for i, state := range test.nodes {
					n.setNode(i, state, &message{})
				}
				time.Sleep(test.keptFor - time.Minute)
				n.wantPrivate(test.wantKept)
				time.Sleep(2 * time.Minute)
				n.wantPrivate("")
				n.stop()
				start(t, cfg).wantPrivate("")
			})
		})
	}
}

func (memTable) Stats() table.Stats { return table.Stats{} }
