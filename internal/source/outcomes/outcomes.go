// Package outcomes keeps one record of how each source has been answering this process.
//
// Whatever sends a request, or verifies its response, writes the result to the source's [Record]. Backoff,
// failover, the use of stale responses and the cluster's health read it.
//
// A source is a host, or the group of hosts that package egress compares between nodes. Its record says:
//   - whether it responds (reach.go), and whether silence means that it hangs (watcher.go)
//   - whether it keeps sending server errors (problems.go), or has sent wrong content (delivery.go)
//
// Package prober finds the sources that reject a login or have lost their modules.
package outcomes

import (
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/work/lru"
)

// maxRecords limits a Table, because clients choose the hosts of repositories.
const maxRecords = 4096

// Table holds the records of one process. When full, it forgets the least recently used. It is safe for concurrent use.
type Table struct {
	records lru.Cache[string, *Record]
}

// NewTable returns an empty Table.
func NewTable() *Table {
	return &Table{lru.New[string, *Record](maxRecords)}
}

// Of returns the record of a source, which it adds if necessary.
func (t *Table) Of(source string) *Record {
	source = strings.ToLower(source)
	if r, ok := t.records.Get(source); ok {
		return r
	}
	r := &Record{source: source}
	if other, ok, _ := t.records.PeekOrAdd(source, r); ok {
		return other
	}
	return r
}

// Peek is like Of, but does not change the table. It is for reports, which read all records.
func (t *Table) Peek(source string) *Record {
	if r, ok := t.records.Peek(strings.ToLower(source)); ok {
		return r
	}
	return &Record{source: source}
}

// Record is the history of one source. It is safe for concurrent use.
type Record struct {
	source string

	mu           sync.Mutex
	reach        Reach
	failed       []string      // distinct requests without a response since the last one; at most FailureThreshold
	unconnected  []string      // those that could not connect since the last connection
	failedTrials int           // since the source went down
	nextResponse chan struct{} // closed by the next response; nil if nobody waits for it

	delivered time.Time // when content last passed verification
	problems  map[problemKey]*series
}
