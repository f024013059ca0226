package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/hang"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

// maxRecords keeps tree arithmetic far from overflow. The public database has about 10^8 records.
const maxRecords = 1 << 48

// head is a tree head whose signature has been verified.
type head struct {
	tlog.Tree
	msg []byte // the signed note; nil for the initial empty tree
}

// Latest returns the newest known signed tree head, exactly as the database sent it. It queries the
// database if the last response is over a minute old. If the query fails or is throttled, it falls back to the
// stored head, unless there is none or the response failed verification.
func (d *DB) Latest(ctx context.Context, o cacheapi.Options) ([]byte, error) {
	isThrottled := func(ctx context.Context) bool {
		stored := d.head.Load()
		return queuing.From(ctx).ThrottledBy() != "" && stored != nil && stored.msg != nil
	}
	waiting, stop := hang.Until(ctx, d.log, isThrottled)
	defer stop()
	refreshErr := d.refresh(waiting, latestMaxAge, o)
	if offline := cacheapi.ReasonOf(refreshErr) == cacheapi.NotCached; offline && o.Import == nil {
		d.adoptImportedHead(ctx, o)
	}
	if cause := context.Cause(ctx); cause != nil {
		return nil, cause
	}
	newest, err := d.current(ctx)
	if err != nil {
		return nil, err
	}
	if refreshErr != nil && (newest.msg == nil || cacheapi.ReasonOf(refreshErr) == cacheapi.Mismatch) {
		return nil, refreshErr
	}
	return newest.msg, nil
}

// Size returns the size of the newest tree. Unlike Latest, it fails if fetching the head fails.
func (d *DB) Size(ctx context.Context) (int64, error) {
	if err := d.refresh(ctx, latestMaxAge, cacheapi.Options{}); err != nil {
		return 0, err
	}
	return d.head.Load().N, nil
}

// refresh fetches and verifies the database's latest head, and keeps it if it is newer. It makes no
// request if the last one succeeded within maxAge or was made within minRefreshInterval.
func (d *DB) refresh(ctx context.Context, maxAge time.Duration, o cacheapi.Options) error {
	if readsImport(o) {
		return d.importHead(ctx, o)
	}
	_, err := d.shared(ctx, "latest", o, func(ctx context.Context, o cacheapi.Options) ([]byte, error) {
		if ok, err := d.beginRefresh(maxAge); !ok {
			return nil, err
		}
		known, _ := d.current(ctx) // read before the request, during which a lookup may advance the head
		msg, err := d.fetch(ctx, d.cfg.Fetch, "latest", o)
		var h *head
		if err == nil {
			h, err = d.open(msg)
		}
		if err == nil {
			err = d.merge(ctx, h, o)
		}
		if err == nil {
			d.recordHeadAge(ctx, h, known)
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		d.refreshErr = err
		d.reach.record(err)
		if err == nil {
			d.refreshed = time.Now()
		}
		return nil, err
	})
	return err
}

// beginRefresh reports whether the head should be requested now, and if so records the attempt. If
// not, it also returns the error of the last request.
func (d *DB) beginRefresh(maxAge time.Duration) (bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.refreshErr == nil && time.Since(d.refreshed) < maxAge {
		return false, nil
	}
	if time.Since(d.lastRefresh) < minRefreshInterval {
		return false, d.refreshErr
	}
	d.lastRefresh = time.Now()
	return true, nil
}

// treePair holds two trees, where the older one is a prefix of the newer one.
type treePair struct{ newer, older tlog.Tree }

// open verifies and parses a signed tree head. It caches results, as many records share a head.
func (d *DB) open(msg []byte) (*head, error) {
	if h, ok := d.signedHeads.Get(string(msg)); ok {
		return h, nil
	}
	signed, err := note.Open(msg, d.verifiers)
	_, forged := errors.AsType[*note.InvalidSignatureError](err)
	_, unsigned := errors.AsType[*note.UnverifiedNoteError](err)
	if forged || unsigned {
		return nil, d.mismatch("the tree head is not signed with the database's key", err)
	}
	if err != nil {
		return nil, d.broken("response contains no signed tree head (%v)", err)
	}
	tree, err := tlog.ParseTree([]byte(signed.Text))
	if err != nil || tree.N > maxRecords {
		return nil, d.broken("the signed note is not a tree head (%v)", err)
	}
	h := &head{Tree: tree, msg: msg}
	d.signedHeads.Add(string(msg), h)
	return h, nil
}

// current returns the newest head, which it loads from Config.Heads on first use. If no valid head
// is stored, it returns the head of an empty tree.
func (d *DB) current(ctx context.Context) (*head, error) {
	if h := d.head.Load(); h != nil {
		return h, nil
	}
	d.headMu.Lock()
	defer d.headMu.Unlock()
	if h := d.head.Load(); h != nil {
		return h, nil
	}
	msg, err := d.cfg.Heads.Head(d.name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, &cacheapi.Error{Reason: cacheapi.Internal, Text: "failed to read the stored tree head of " + d.name, Err: err}
	}
	h := &head{}
	h.Hash, _ = tlog.TreeHash(0, nil) // cannot fail for the empty tree
	if err == nil && len(msg) > 0 {
		if stored, err := d.open(msg); err == nil {
			h = stored
		} else {
			d.log.ErrorContext(ctx, "ignoring corrupt stored tree head", "err", err)
		}
	}
	d.head.Store(h)
	return h, nil
}

// merge verifies that h is consistent with the newest head, and makes h the newest if it is larger.
func (d *DB) merge(ctx context.Context, h *head, o cacheapi.Options) error {
	for {
		newest, err := d.current(ctx)
		if err != nil {
			return err
		}
		isCovered := h.N < newest.N || (h.N == newest.N && newest.msg != nil)
		if isCovered {
			return d.checkContains(ctx, newest, h, o)
		}
		if err := d.checkContains(ctx, h, newest, o); err != nil {
			return err
		}
		if d.advance(ctx, newest, h) {
			return nil
		}
	}
}

// advance stores a new head and returns true, unless d.head no longer equals the from argument.
func (d *DB) advance(ctx context.Context, from, to *head) bool {
	d.headMu.Lock()
	defer d.headMu.Unlock()
	if d.head.Load() != from {
		return false
	}
	if err := d.cfg.Heads.SetHead(d.name, to.msg); err != nil {
		d.log.ErrorContext(ctx, "failed to store tree head", "err", err)
	}
	if d.cfg.Advanced != nil {
		d.cfg.Advanced(to.N)
	}
	d.head.Store(to)
	return true
}

// checkContains proves that the older tree is a prefix of the newer one. As a side effect, it
// stores the older tree's partial tiles at the width that they have in the newer tree, which is
// needed to serve earlier lookups offline.
func (d *DB) checkContains(ctx context.Context, newer, older *head, o cacheapi.Options) error {
	if newer.Tree == older.Tree {
		return nil
	}
	if _, ok := d.consistent.Get(treePair{newer.Tree, older.Tree}); ok {
		return nil
	}
	var found tlog.Hash
	r, err := d.prove(ctx, newer.Tree, o, func(r tlog.HashReader) (err error) {
		found, err = tlog.TreeHash(older.N, r)
		return err
	})
	if err != nil {
		return err
	}
	r.finish(found == older.Hash)
	if found != older.Hash {
		// Log both signed notes, so that third parties can verify the fork.
		d.log.ErrorContext(ctx, "checksum database forked", "old_head", string(older.msg), "new_head", string(newer.msg))
		return d.mismatch(fmt.Sprintf("signed trees of %d and %d records are inconsistent: the database or the connection to it may be compromised", older.N, newer.N), errForked)
	}
	d.consistent.Add(treePair{newer.Tree, older.Tree}, struct{}{})
	return nil
}
