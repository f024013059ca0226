package module

import (
	"context"
	"time"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// The audit's findings rarely change, and reading them involves every node.
	changesLifetime = 15 * time.Second
	changesTimeout  = time.Second
	// maxChanges is the memory for findings, and findingSize the estimate for one, in bytes.
	maxChanges  = 1 << 20
	findingSize = 1 << 10
)

// changes is the open findings of the upstream audit for one module.
type changes struct {
	byVersion map[string]*ringmodv1.AuditFinding
	failed    bool // cached too, so that a hung node does not delay every page
}

func (c *changes) size() int64 { return findingSize * int64(len(c.byVersion)) }

func (c *changes) lifetime() time.Duration { return changesLifetime }

func (h *Handler) loadChanges(ctx context.Context, v *view, shown []*version) {
	c, err := h.changes.get(ctx, v.Path, func() (*changes, error) {
		limited, cancel := context.WithTimeout(ctx, changesTimeout)
		defer cancel()
		findings, err := h.cfg.Store.Changes(limited, v.Path)
		c := &changes{byVersion: map[string]*ringmodv1.AuditFinding{}, failed: err != nil || limited.Err() != nil}
		for _, f := range findings {
			c.byVersion[f.GetModule().GetVersion()] = f
		}
		return c, ctx.Err()
	})
	v.ChangesFailed = err != nil || c.failed
	if err == nil {
		for _, each := range shown {
			each.Change = c.byVersion[each.GetVersion()]
		}
	}
}
