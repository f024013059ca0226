package edge

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"path"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/pkgpath"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// Responses that can change are stored under their target's name and a suffix. No target contains a semicolon.
const (
	suffixSeparator = ";"
	savedSuffix     = ";saved" // the body, or absentMark
	factsSuffix     = ";facts"
	headSuffix      = ";head"
	absentMark      = "\x00"
	// redateAfter is the age at which an unchanged response is saved again.
	redateAfter = time.Hour
	maxBuffered = 16 << 20 // the size limit of a go.mod file, and of a list that rules can filter
)

// Get implements gateway.Cache.
func (c *Cache) Get(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	c.awaitStartup(ctx)
	t := req.Target
	mutablePrefetch := req.IsPrefetch() && !t.Kind.Immutable()
	if req.Scope != cacheapi.AllVersions || mutablePrefetch {
		return c.cfg.Get(ctx, req)
	}
	if db := c.database(t); db != nil && req.Mode == cacheapi.AllowFill {
		return c.getProven(ctx, db, req)
	}
	if t.Kind.Immutable() {
		if obj := c.open(ctx, t.String()); obj != nil {
			c.queueRecheck(t, obj)
			c.queueCompletion(t)
			return obj, nil
		}
	}
	if t.Kind == target.Zip {
		return c.fetchZip(ctx, req)
	}
	if req.Mode == cacheapi.AllowFill && req.Purpose.May(purpose.UseSubstitute) && pkgpath.Possible(t) {
		return c.fetchOrDerive(ctx, req)
	}
	return c.fetchSmall(ctx, req)
}

// fetchZip requests a zip, and has it copied from the spool to the disk.
func (c *Cache) fetchZip(ctx context.Context, req cacheapi.Request) (*cacheapi.Object, error) {
	s := c.stateFor(req.Target.String())
	req.Spool = s != nil
	obj, err := c.cfg.Get(ctx, req)
	if err != nil || !req.Purpose.May(purpose.ReceiveZip) {
		return obj, err
	}
	if !req.Whole && obj.Source != cacheapi.Memory {
		c.misses.Add(1)
	}
	w := &write{state: s, name: req.Target.String(), zip: req.Target, meta: *obj}
	if obj.Size > 0 && obj.Size <= cacheapi.MaxSmallZip { // the spool does not keep these
		if w.data, err = buffer(obj); err != nil {
			return nil, err
		}
	}
	c.queue(w)
	return obj, nil
}

// buffered is an object in memory.
type buffered struct {
	*cacheapi.Object
	data []byte
}

// buffer reads and closes obj.Body, and replaces it with the bytes that it returns.
func buffer(obj *cacheapi.Object) ([]byte, error) {
	data, err := cacheapi.ReadAtMost(obj, nil, maxBuffered)
	obj.Size, obj.Body = int64(len(data)), cacheapi.NewBytesBody(data)
	return data, err
}

func (c *Cache) getBuffered(ctx context.Context, req cacheapi.Request) (b buffered, err error) {
	if b.Object, err = c.cfg.Get(ctx, req); err == nil {
		b.data, err = buffer(b.Object)
	}
	if err != nil {
		return buffered{}, err
	}
	return b, nil
}

// fetchSmall requests and stores any other object. It falls back to a saved response.
func (c *Cache) fetchSmall(ctx context.Context, req cacheapi.Request) (_ *cacheapi.Object, err error) {
	t, name := req.Target, req.Target.String()+savedSuffix
	s := c.stateFor(name)
	var saved buffered
	mayBeProvisional := t.Kind == target.Mod && c.cfg.IsPrivate(t.Path)
	canChange := !t.Kind.Immutable() || t.Kind == target.Info || mayBeProvisional
	if canChange {
		saved = c.read(ctx, name)
	}
	var got buffered
	ask := func(ctx context.Context) (buffered, error) { return c.getBuffered(ctx, req) }
	if !c.canReplay(ctx, t, saved) {
		got, err = c.getUnlessIsolated(ctx, req)
	} else {
		got, err = whileConnected(ctx, c, ask)
		bypassedNodes := err == nil && !got.isFromNode()
		if cacheapi.IsOutage(err) || bypassedNodes {
			return replay(t, saved, err)
		}
	}

	savedContent := saved.Object != nil && string(saved.data) != absentMark
	ordinaryRequest := req.Mode == cacheapi.AllowFill && req.Purpose.May(purpose.UseSubstitute)
	switch {
	case err == nil && t.Kind.Immutable() && !got.Stale: // not a provisional copy
		c.queue(&write{state: s, name: t.String(), data: got.data, meta: *got.Object})
	case err == nil && got.isFromNode():
		c.save(s, name, saved, got.data)
		if ordinaryRequest {
			c.queueLatest(ctx, t)
		}
	case cacheapi.Details(err).Assumed && savedContent && c.canReplay(ctx, t, saved):
		return replay(t, saved, err)
	case canChange && cacheapi.ReasonOf(err).Absent() && ordinaryRequest && c.cfg.Connected():
		c.save(s, name, saved, []byte(absentMark))
	}
	return got.Object, err
}

// isFromNode is false if the gateway has fetched b from upstream itself.
func (b buffered) isFromNode() bool { return b.SHA256 != [sha256.Size]byte{} }

// canReplay reports whether a saved response may stand in for a node's. "Not found" may do so only for the paths
// above and below a stored module, which the go command requests in path lookups. Anything else may have been published since.
func (c *Cache) canReplay(ctx context.Context, t target.Target, saved buffered) bool {
	if saved.Object == nil || t.Kind.Sumdb() {
		return saved.Object != nil
	}
	if string(saved.data) != absentMark && t.Kind.Immutable() {
		return !c.cfg.Purges.Purged(t.String())
	}
	if string(saved.data) != absentMark {
		_, err := resolve.Filter(c.cfg.Purges, t, saved.data)
		return err == nil
	}
	for dir := t.Path; dir != path.Dir(dir); dir = path.Dir(dir) {
		if len(c.versionsBelow(ctx, dir, "/@v/", 1)) > 0 {
			return dir != t.Path
		}
	}
	return len(c.versionsBelow(ctx, t.Path, "/", 1)) > 0
}

// replay returns a saved response in place of one that failed with cause.
func replay(t target.Target, saved buffered, cause error) (*cacheapi.Object, error) {
	saved.Age, saved.Stale = max(time.Second, time.Since(saved.ModTime)), true
	saved.Unverified = t.Kind.Immutable() // a provisional copy
	if string(saved.data) != absentMark {
		return saved.Object, nil
	}
	if e, ok := errors.AsType[*cacheapi.Error](cause); ok && e.Source != "" { // a node has reported an upstream failure
		return nil, cause
	}
	return nil, &cacheapi.Error{Reason: cacheapi.NotCached, Text: "no node is reachable, and this path was not a module " + textfmt.Duration(saved.Age) + " ago"}
}

func (c *Cache) save(s *diskState, name string, old buffered, data []byte) {
	if old.Object == nil || !bytes.Equal(old.data, data) || time.Since(old.ModTime) > redateAfter {
		c.queue(&write{state: s, name: name, data: data})
	}
}
