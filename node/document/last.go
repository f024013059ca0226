package document

import (
	"bytes"
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
)

// This file finds the last response of a module's source in the cluster or the archive, and archives new ones.

const maxCompared = 4096

// markSourceless lets a module without a stored list resolve among its stored files while its source fails.
func (d *Documents) markSourceless(ctx context.Context, list target.Target, body []byte) {
	d.archiveLater(ctx, list, d.save(ctx, list, newSourceless(body)))
}

// newest returns the newest copy of a document in any region, given that of this node. Regions refresh their
// copies independently, so this one may be months behind.
func (d *Documents) newest(ctx context.Context, t target.Target, doc document) document {
	last, _ := d.compared.Get(t.String())
	isRecent := doc.origin == fromSource && time.Since(doc.Fetched) < FreshFor
	isCurrent := isRecent || (doc.isSaved() && time.Since(last) < FreshFor)
	if isCurrent || len(d.indexed(ctx, t.Path)) == 0 {
		return doc
	}
	body, age, err := d.Regions.Read(ctx, t)
	if ctx.Err() == nil {
		d.compared.Add(t.String(), time.Now())
	}
	isSame := doc.origin == fromSource && bytes.Equal(body, doc.Body)
	if err != nil || isSame || verify.Form(t, body) != nil {
		return doc
	}
	return d.save(ctx, t, decodeAged(body, age, time.Now()))
}

// orArchived returns doc or, if that is zero, the archive's copy.
func (d *Documents) orArchived(ctx context.Context, t target.Target, doc document) document {
	if doc.isSaved() || d.Archived == nil || t.Kind == target.Query {
		return doc
	}
	body, fetched, err := d.Archived.Get(ctx, t)
	if err != nil {
		return doc
	}
	return d.save(ctx, t, expired(decode(store.Document{Body: body, Fetched: fetched})))
}

// expired returns doc with a time at which it is no longer fresh.
func expired(doc document) document {
	if doc.origin == fromSource && time.Since(doc.Fetched) < FreshFor {
		doc.Fetched = time.Now().Add(-FreshFor)
	}
	return doc
}

// archiveLater copies the list or @latest of a stored module to the archive. If that fails,
// the archive keeps an earlier response until the next change.
func (d *Documents) archiveLater(ctx context.Context, t target.Target, doc document) {
	if d.Archived == nil || t.Kind == target.Query {
		return
	}
	ctx = context.WithoutCancel(ctx)
	_ = d.Jobs.Go(func() {
		if doc.origin == sourceless || len(d.indexed(ctx, t.Path)) > 0 {
			d.archive(ctx, t, doc)
		}
	})
}

func (d *Documents) archive(ctx context.Context, t target.Target, doc document) {
	if d.Archived == nil {
		return
	}
	if err := d.Archived.Put(ctx, t, doc.Body, doc.encode().Fetched); err != nil {
		d.Log.DebugContext(ctx, "cannot archive the response of a source", "key", t.String(), "err", err)
	}
}

// isDropped reports whether err, the result of a request for t, proves that no source has the module.
func isDropped(t target.Target, err error) bool {
	return t.Kind == target.List && cacheapi.ReasonOf(err).Missing() && !cacheapi.Details(err).Assumed
}
