package document

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/local"
)

// save stores doc, unless a newer one is stored, and returns the result.
func (d *Documents) save(ctx context.Context, t target.Target, doc document) document {
	for {
		current, err := d.Store.Document(t.String())
		if errors.Is(err, store.ErrDead) {
			return doc // skip d.replaceLock, which may be held for as long as the disk hangs
		}
		old := decode(current)
		merged := merge(old, doc)
		if isSame(old, merged) {
			return old
		}
		if saved, err := d.replaceWithin(ctx, t, old, merged); err == nil {
			return saved
		}
	}
}

// replaceWithin is like replace, but returns doc without waiting for a slow write.
func (d *Documents) replaceWithin(ctx context.Context, t target.Target, old, doc document) (document, error) {
	saved, err := work.Within(store.Patience, func() (document, error) { return d.replace(ctx, t, old, doc) }, func(document, error) {})
	if errors.Is(err, work.ErrTimeout) {
		return doc, nil
	}
	return saved, err
}

// merge returns the newer of the two documents; old may be zero. Of two sourceless lists, it keeps all versions.
func merge(old, doc document) document {
	clockWasSetBack := old.origin == doc.origin && old.Fetched.After(time.Now())
	if old.isNewer(doc) && !clockWasSetBack {
		old, doc = doc, old
	}
	if doc.origin != sourceless {
		return doc
	}
	if all := withLocal(doc.Body, resolve.CompleteInventory(versionsOf(old.Body)...)); len(all) > len(doc.Body) {
		return newSourceless(all)
	}
	return doc
}

func isSame(a, b document) bool {
	return a.origin == b.origin && a.Fetched.Equal(b.Fetched) && bytes.Equal(a.Body, b.Body)
}

var errReplaced = errors.New("the document was replaced concurrently")

// replace stores doc, or returns errReplaced if the stored document has changed since old was read.
func (d *Documents) replace(ctx context.Context, t target.Target, old, doc document) (document, error) {
	release, _ := d.replaceLock.Lock(context.WithoutCancel(ctx), t.String())
	defer release()
	if current, err := d.Store.Document(t.String()); err == nil && !isSame(decode(current), old) {
		return doc, errReplaced
	}
	// Clear the cached 404s of the versions that the document names.
	d.Jobs.ClearNotFound(t, func(version string) bool { return mentions(t, doc.Body, version) })
	if filtered := d.Purges.List(t.Path, doc.Body); t.Kind == target.List && len(filtered) < len(doc.Body) {
		// Drop the validators, because the filtered body no longer matches them. Otherwise a 304
		// would keep hiding the versions after the purge is lifted.
		doc.Body, doc.ETag, doc.LastModified = filtered, "", ""
	}
	if err := d.Store.PutDocument(t.String(), doc.encode()); err != nil {
		local.LogStoreError(ctx, d.Log, t.String(), err)
	}
	return doc, nil
}
