package vulnfeed

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	parallelRecords = 8
	// recordAttempts keeps one failure in thousands of requests from failing the source.
	recordAttempts = 3
)

// readMirror reads a server without a current vulndb.zip. It requests every changed record, whether or
// not the cluster uses the module, so the requests reveal nothing. A missing record fails the source.
//
// The result has no revision, because index/db.json may be copied to a mirror before the other files.
func (r *refresh) readMirror(ctx context.Context, src source, modified time.Time) (*vulndb.Database, error) {
	index, err := r.getJSON(ctx, src, modulesFile, ".gz", maxModulesSize)
	if err != nil {
		return nil, err
	}
	records, err := parseModules(index.data)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	c := r.newCollector(src.name)
	_, err = work.Map(ctx, parallelRecords, slices.Sorted(maps.Keys(records)), func(ctx context.Context, id string) (none struct{}, _ error) {
		data, err := r.mirrorRecord(ctx, src, id, records[id], index.suffix)
		if err != nil {
			return none, err
		}
		mu.Lock()
		defer mu.Unlock()
		return none, c.add(ctx, "ID/"+id+".json", cmp.Or(records[id], modified), func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil })
	})
	if err != nil {
		return nil, err
	}
	return c.database(ctx, vulndb.Source{Name: src.name, Modified: modified})
}

// mirrorRecord returns a record, possibly compressed. It is downloaded unless the previous snapshot has it.
func (r *refresh) mirrorRecord(ctx context.Context, src source, id string, modified time.Time, suffix string) ([]byte, error) {
	if old, data := r.previous.Record(id); old != nil && old.Modified.Equal(modified) && r.old.Source().Name == src.name && !r.old.Source().Modified.IsZero() {
		return data, nil
	}
	for attempt := 1; ; attempt++ {
		file, err := r.getJSON(ctx, src, "ID/"+id+".json", suffix, vulndb.MaxRecordSize)
		if err == nil || attempt == recordAttempts || isMissing(err) || errors.Is(err, vulndb.ErrTooLarge) ||
			work.Sleep(ctx, work.Backoff{Min: 200 * time.Millisecond, Max: time.Second}.Delay(attempt)) != nil {
			return file.data, err
		}
	}
}
