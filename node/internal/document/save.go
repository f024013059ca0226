package document

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/store"
)

// save stores doc, unless a newer one is stored, and returns the result. To a version list, it adds
// cached versions that upstream lacks, such as imported ones and deleted git tags.
func (d *Documents) save(ctx context.Context, t target.Target, doc store.Document) store.Document {
	for {
		old, err := d.Store.Document(t.String())
		if errors.Is(err, store.ErrDead) {
			return doc // skip d.replaceLock, which may be held for as long as the disk hangs
		}
		merged := d.merge(ctx, t, old, doc)
		if isSame(old, merged) {
			return old
		}
		if saved, err := d.replaceWithin(ctx, t, old, merged); err == nil {
			return saved
		}
	}
}

// replaceWithin is like replace, but returns doc without waiting for a slow write.
func (d *Documents) replaceWithin(ctx context.Context, t target.Target, old, doc store.Document) (store.Document, error) {
	saved, err := work.Within(store.Patience, func() (store.Document, error) { return d.replace(ctx, t, old, doc) }, func(store.Document, error) {})
	if errors.Is(err, work.ErrTimeout) {
		return doc, nil
	}
	return saved, err
}

// merge returns the newer of the two documents; old may be zero. For a version list, it adds the
// cached versions that the newer list lacks.
func (d *Documents) merge(ctx context.Context, t target.Target, old, doc store.Document) store.Document {
	if old.Fetched.After(doc.Fetched) && !old.Fetched.After(time.Now()) { // a future time means that the clock was set back
		old, doc = doc, old
	}
	if t.Kind != target.List {
		return doc
	}
	if kept := d.retained(ctx, t.Path, old.Body, doc.Body); len(kept) > 0 {
		doc.Body = withLines(doc.Body, kept)
		doc.Fetched = bumpTime(doc.Fetched)
		doc.ETag, doc.LastModified = "", "" // otherwise a 304 would keep the versions listed after their eviction
	}
	return doc
}

// bumpTime returns a time one second after fetched, but not in the future. A document with that
// time supersedes the copies on other nodes without becoming noticeably fresher.
func bumpTime(fetched time.Time) time.Time {
	now := time.Now()
	if next := fetched.Add(time.Second); next.Before(now) {
		return next
	}
	return now
}

func isSame(a, b store.Document) bool {
	return a.Fetched.Equal(b.Fetched) && bytes.Equal(a.Body, b.Body)
}

var errReplaced = errors.New("the document was replaced concurrently")

// replace stores doc, or returns errReplaced if the stored document has changed since old was read.
func (d *Documents) replace(ctx context.Context, t target.Target, old, doc store.Document) (store.Document, error) {
	release, _ := d.replaceLock.Lock(context.WithoutCancel(ctx), t.String())
	defer release()
	if current, err := d.Store.Document(t.String()); err == nil && !isSame(current, old) {
		return doc, errReplaced
	}
	// Clear the cached 404s of the versions that the document names.
	d.Jobs.ClearNotFound(t, func(version string) bool { return mentions(t, doc.Body, version) })
	if filtered := d.Purges.List(t.Path, doc.Body); t.Kind == target.List && len(filtered) < len(doc.Body) {
		// Drop the validators, because the filtered body no longer matches them. Otherwise a 304
		// would keep hiding the versions after the purge is lifted.
		doc.Body, doc.ETag, doc.LastModified = filtered, "", ""
	}
	if err := d.Store.PutDocument(t.String(), doc); err != nil {
		local.LogStoreError(ctx, d.Log, t.String(), err)
	}
	return doc, nil
}
