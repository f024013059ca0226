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

// keep stores doc, unless there is a newer one, and returns the stored document. A list gains the
// imported versions and deleted tags that the cluster still has.
func (d *Documents) save(ctx context.Context, t target.Target, doc store.Document) store.Document {
	for {
		old, err := d.Store.Document(t.String())
		if errors.Is(err, store.ErrDead) {
			return doc // before the lock, which may be held for as long as the disk hangs
		}
		merged := d.merge(ctx, t, old, doc)
		if isSame(old, merged) {
			return old
		}
		saved, err := work.Within(store.Patience, func() (store.Document, error) { return d.replace(ctx, t, old, merged) }, func(store.Document, error) {})
		switch {
		case err == nil:
			return saved
		case errors.Is(err, work.ErrTimeout): // clients do not wait for the disk
			return merged
		}
	}
}

// joined returns the newer of two documents, with the retained versions if it is a list. old may be zero.
func (d *Documents) merge(ctx context.Context, t target.Target, old, doc store.Document) store.Document {
	if old.Fetched.After(doc.Fetched) && !old.Fetched.After(time.Now()) { // clocks are set back
		old, doc = doc, old
	}
	if t.Kind != target.List {
		return doc
	}
	if kept := d.retained(ctx, t.Path, old.Body, doc.Body); len(kept) > 0 {
		doc.Body = withLines(doc.Body, kept)
		doc.Fetched = bumpTime(doc.Fetched)
		doc.ETag, doc.LastModified = "", "" // or a 304 would keep the versions listed after their eviction
	}
	return doc
}

// younger returns a time for a document that is to take the place of the copies elsewhere, and is
// hardly younger than they are.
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

// replace stores doc in place of old, unless another one has come there since.
func (d *Documents) replace(ctx context.Context, t target.Target, old, doc store.Document) (store.Document, error) {
	release, _ := d.replaceLock.Lock(context.WithoutCancel(ctx), t.String())
	defer release()
	if current, err := d.Store.Document(t.String()); err == nil && !isSame(current, old) {
		return doc, errReplaced
	}
	// A version that we list must not be answered with an old 404.
	d.Jobs.ClearNotFound(t, func(version string) bool { return mentions(t, doc.Body, version) })
	if filtered := d.Purges.List(t.Path, doc.Body); t.Kind == target.List && len(filtered) < len(doc.Body) {
		// Upstream must not confirm by its validators what it has not said.
		doc.Body, doc.ETag, doc.LastModified = filtered, "", ""
	}
	if err := d.Store.PutDocument(t.String(), doc); err != nil {
		local.LogStoreError(ctx, d.Log, t.String(), err)
	}
	return doc, nil
}
