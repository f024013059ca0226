package licenses

import (
	"bytes"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work/lru"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// resultsTable maps the SHA-256 hash of a zip to one byte for licensescan.Revision, the name of the
// zip, a newline and a ringmodv1.Licenses message with a final status.
const resultsTable = "licenses"

const (
	maxRecent = 10_000
	batchSize = 256 // rows per transaction
	// retryAfter is how long a failure is reported without another attempt.
	retryAfter = 5 * time.Second
)

// results holds the licenses of zips by their hashes. Callers must not modify the messages.
type results struct {
	db     table.DB
	recent lru.Cache[[32]byte, recentResult] // includes failures, and serves while the table cannot be written
	warn   rate.Sometimes

	mu      sync.Mutex
	unsaved map[[32]byte]table.Change
}

type recentResult struct {
	licenses *ringmodv1.Licenses
	time     time.Time
}

func newResults(db table.DB) *results {
	recent := lru.New[[32]byte, recentResult](maxRecent)
	return &results{db: db, recent: recent, warn: rate.Sometimes{Interval: time.Second}, unsaved: map[[32]byte]table.Change{}}
}

// get returns the last result for a zip, or nil. The zero hash is that of an unknown zip.
func (r *results) get(sum [32]byte) *ringmodv1.Licenses {
	if recent, ok := r.recent.Get(sum); ok || sum == [32]byte{} {
		return recent.licenses
	}
	values, err := r.db.Get(resultsTable, string(sum[:]))
	if err != nil {
		return nil
	}
	_, found := decodeRow(values[0])
	return found
}

// outdated returns the result of an earlier revision, or nil.
func (r *results) outdated(sum [32]byte) *ringmodv1.Licenses {
	values, err := r.db.Get(resultsTable, string(sum[:]))
	if err != nil || len(values[0]) == 0 || values[0][0] >= licensescan.Revision {
		return nil
	}
	_, found := decodeRow(append([]byte{licensescan.Revision}, values[0][1:]...))
	return found
}

func (r *results) failedRecently(sum [32]byte) bool {
	recent, _ := r.recent.Peek(sum)
	return recent.licenses.GetStatus() == licensescan.Failed && time.Since(recent.time) < retryAfter
}

// put records a result. It reaches the table with the next call of save.
func (r *results) put(sum [32]byte, name string, found *ringmodv1.Licenses) {
	if sum == [32]byte{} {
		return
	}
	r.recent.Add(sum, recentResult{found, time.Now()})
	r.mu.Lock()
	defer r.mu.Unlock()
	if change, err := Record(sum, name, found); err == nil && licensescan.IsFinal(found.GetStatus()) && len(r.unsaved) < maxRecent {
		r.unsaved[sum] = change
	}
}

// save writes the new results. Those that it fails to write are detected again when they are needed.
func (r *results) save() error {
	r.mu.Lock()
	changes := slices.Collect(maps.Values(r.unsaved))
	clear(r.unsaved)
	r.mu.Unlock()
	return table.ApplyInBatches(r.db, changes)
}

// sweep deletes one batch of the rows that are outdated or that keep rejects. It returns the key
// at which to continue, or "" at the end.
func (r *results) sweep(from string, keep func(name, sum string) bool) (string, error) {
	rows, next, err := r.db.Scan(resultsTable, from, batchSize)
	var changes []table.Change
	for _, row := range rows {
		if name, found := decodeRow(row.Value); found == nil || !keep(name, row.Key) {
			changes = append(changes, table.Delete(resultsTable, row.Key))
		}
	}
	if len(changes) > 0 {
		err = r.db.Apply(changes...)
	}
	return next, err
}

// Record returns the change that stores the final result for the zip with a hash and a name.
func Record(sum [32]byte, name string, found *ringmodv1.Licenses) (table.Change, error) {
	row, err := encodeRow(name, found)
	return table.Put(resultsTable, string(sum[:]), row), err
}

func encodeRow(name string, found *ringmodv1.Licenses) ([]byte, error) {
	return proto.MarshalOptions{}.MarshalAppend(append([]byte{licensescan.Revision}, name+"\n"...), found)
}

// decodeRow returns nil licenses if the row is invalid or from another revision.
func decodeRow(row []byte) (name string, found *ringmodv1.Licenses) {
	row, current := bytes.CutPrefix(row, []byte{licensescan.Revision})
	before, message, _ := bytes.Cut(row, []byte("\n"))
	found = &ringmodv1.Licenses{}
	if !current || proto.Unmarshal(message, found) != nil || !licensescan.IsFinal(found.GetStatus()) {
		return "", nil
	}
	return string(before), found
}
