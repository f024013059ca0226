package member

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/ringmod/ringmod/ring"
)

// SetReplicas sets the cluster-wide replication factor, superseding all settings known to this
// node. It does not wait for the other nodes, which adopt it through gossip.
func (m *Membership) SetReplicas(ctx context.Context, count int) error {
	if count < 1 || count > ring.MaxReplicas {
		return fmt.Errorf("the replication factor must be between 1 and %d, not %d", ring.MaxReplicas, count)
	}
	return m.write(ctx, func(e *ring.Member) {
		e.Replicas = ring.ReplicaSetting{Count: count, Generation: e.Replicas.Generation + 1}
	})
}

// IgnoredReplicas returns the value of --replicas if that value is being ignored, or else 0. It is
// ignored if it differs from the cluster-wide replication factor and was changed after the node
// adopted that factor.
func (m *Membership) IgnoredReplicas() int {
	saved, flag := m.persister.saved.Load(), m.cfg.Spec.Replicas
	if saved == nil || saved.Replicas.Generation == 0 || flag == saved.Replicas.Count || flag == saved.ReplicasFlag {
		return 0
	}
	return flag
}

func (m *Membership) logReplicas(ctx context.Context, setting ring.ReplicaSetting) {
	level, flag := slog.LevelInfo, m.cfg.Spec.Replicas
	if m.IgnoredReplicas() > 0 || flag != setting.Count && flag != ring.DefaultSpec().Replicas {
		level = slog.LevelWarn
	}
	m.log.Log(ctx, level, "using the cluster-wide replication factor instead of --replicas; change it with 'ringmod replicas'",
		"replicas", setting.Count, "generation", setting.Generation, "flag", flag)
}

// noteReplicas records a replica setting if it is the newest so far. It does nothing on a gateway.
// The caller must have validated the setting and must hold mu.
func (t *table) noteReplicas(setting ring.ReplicaSetting) {
	if t.own.Role == ring.Node && setting.Compare(t.replicas) > 0 {
		t.replicas = setting
		t.guard.Notify()
	}
}

func (t *table) restoreReplicas(setting ring.ReplicaSetting) {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := t.own
	own.Epoch, own.Replicas = t.members.Seq(), setting
	if own.Check() == nil {
		t.noteReplicas(setting)
	}
}
