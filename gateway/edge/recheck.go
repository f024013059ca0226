package edge

import (
	"context"
	"path"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	recheckInterval         = time.Minute
	verifiedRecheckInterval = 24 * time.Hour // the content cannot change, but the nodes must see that it is in use
)

// confirm returns a node's description of t, without the content. It fails with cacheapi.NotCached if the nodes have other content.
func (c *Cache) confirm(ctx context.Context, t target.Target, content *cacheapi.Content) (*cacheapi.Object, error) {
	obj, err := c.cfg.Get(ctx, cacheapi.Request{Target: t, Whole: true, Confirm: content})
	return obj, cacheapi.Discard(obj, err)
}

// queueRecheck schedules the comparison of a hit with the nodes' copy, if one is due.
func (c *Cache) queueRecheck(t target.Target, obj *cacheapi.Object) {
	interval := recheckInterval
	if obj.Verified {
		interval = verifiedRecheckInterval
	}
	last, _ := c.rechecked.Get(t.String())
	zipOrMod := t.Kind == target.Zip || t.Kind == target.Mod
	due := zipOrMod && min(time.Since(last), time.Since(obj.ModTime).Abs()) >= interval
	if !due || !c.cfg.Connected() {
		return
	}
	if work.TrySend(c.rechecks, store.Entry{Name: t.String(), Size: obj.Size, SHA256: obj.SHA256}) {
		c.rechecked.Add(t.String(), time.Now())
	}
}

func (c *Cache) runRechecks(ctx context.Context, disk *store.Disk) {
	var group errgroup.Group
	group.SetLimit(concurrency / 8)
	work.Consume(ctx, c.rechecks, func(ctx context.Context, e store.Entry) {
		group.Go(func() error { return c.recheck(ctx, disk, e) })
	})
	_ = group.Wait() // a file stays in use if its check fails
}

// recheck deletes a version if the nodes have other content for one of its files.
func (c *Cache) recheck(ctx context.Context, disk *store.Disk, e store.Entry) error {
	t, err := target.Parse(e.Name)
	if err == nil {
		_, err = c.confirm(ctx, t, &cacheapi.Content{Size: e.Size, SHA256: e.SHA256})
	}
	if cacheapi.ReasonOf(err) != cacheapi.NotCached {
		return err
	}
	obj, err := c.cfg.Get(ctx, cacheapi.Request{Target: t, Mode: cacheapi.OnlyIfCached, Whole: true})
	if err := cacheapi.Discard(obj, err); err != nil || obj.SHA256 == e.SHA256 {
		return err
	}
	c.cfg.Logger.WarnContext(ctx, "deleting a version from the disk cache, because the nodes have other content", "key", e.Name)
	inVersion := func(name string) bool {
		other, err := target.Parse(name)
		return err == nil && other.Module() == t.Module()
	}
	defer c.cfg.Drop(inVersion)
	_, err = disk.Purge(ctx, strings.TrimSuffix(e.Name, path.Ext(e.Name)), inVersion)
	return err
}
