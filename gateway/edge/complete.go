package edge

import (
	"bytes"
	"context"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/modules/completion"
	"github.com/ringmod/ringmod/internal/target"
)

// This file stores the files that another go command may need while the link is down. See package completion.

func (c *Cache) newCompletions() *completion.Queue {
	return completion.NewQueue(completion.Config{
		Holdings: func(item completion.Item) completion.Holdings {
			return holdings{c, item.Version, map[target.Target]bool{}}
		},
		Fetch:  c.fetchMissing,
		Source: completion.ByHost(c.cfg.IsPrivate),
		Done: func(_ context.Context, item completion.Item, err error) {
			if err != nil {
				c.completed.Remove(item.String()) // the next use of the zip repeats it
			}
		},
		Log: c.cfg.Logger,
	})
}

// queueCompletion queues a zip, unless that has happened before in this process.
func (c *Cache) queueCompletion(zip target.Target) {
	if zip.Kind != target.Zip {
		return
	}
	if known, _ := c.completed.ContainsOrAdd(zip.String(), true); !known && !c.completions.Add(completion.Item{Target: zip}) {
		c.completed.Remove(zip.String())
	}
}

// queueLatest queues a module whose list or @latest a node has just sent for a client, if the disk has one of its zips.
func (c *Cache) queueLatest(ctx context.Context, t target.Target) {
	if t.Kind != target.List && t.Kind != target.Latest {
		return
	}
	if len(c.filesBelow(ctx, t.Path, "/@v/", 1, func(k target.Kind) bool { return k == target.Zip })) > 0 {
		list, _ := target.ForModule(t.Path, target.List) // the path is valid
		c.completions.Add(completion.Item{Target: list})
	}
}

// holdings implements completion.Holdings for a version, which may be "".
type holdings struct {
	*Cache

	version string
	checked map[target.Target]bool // the documents that Saved has read
}

// Has ignores provisional copies, because a node may have replaced them. A go.mod counts only together with its checksum record.
func (h holdings) Has(ctx context.Context, t target.Target) bool {
	obj := h.peek(ctx, t.String())
	if obj == nil {
		return false
	}
	_ = obj.Body.Close()
	if databases := *h.databases.Load(); obj.Verified && len(databases) > 0 {
		lookup, err := target.ForLookup(databases[0].Name(), t.Module())
		if err != nil {
			return true
		}
		record := h.peek(ctx, lookup.String())
		return record != nil && record.Body.Close() == nil
	}
	return true
}

func (h holdings) Saved(ctx context.Context, t target.Target) ([]byte, error) {
	saved := h.read(ctx, t.String()+savedSuffix)
	mayPredateZip := !h.checked[t] && !bytes.Contains(saved.data, []byte(h.version))
	h.checked[t] = true
	if saved.Object == nil || string(saved.data) == absentMark || mayPredateZip {
		return nil, completion.ErrNotSaved
	}
	return saved.data, nil
}

func (c *Cache) fetchMissing(ctx context.Context, _ completion.Item, t target.Target) error {
	if !c.cfg.Connected() {
		return errDisconnected
	}
	obj, err := c.Get(ctx, cacheapi.Request{Target: t, Purpose: purpose.Completion})
	if err := cacheapi.Discard(obj, err); err != nil {
		return err
	}
	if databases := *c.databases.Load(); obj.Verified && len(databases) > 0 {
		_, err = databases[0].Lookup(ctx, t.Module(), cacheapi.Options{})
	}
	return err
}
