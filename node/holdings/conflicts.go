package holdings

import (
	"context"
	"maps"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxSuspects     = 1 << 10
	recheckInterval = time.Minute
)

// Conflicts finds the copies that contradict this node's. Anti-entropy does so only within a region.
type Conflicts struct {
	Cluster *Cluster
	Own     func(context.Context, target.Target) (*ringmodv1.Holding, error)
	// Resolve queues a decision between the local copy and that of holder.
	Resolve  func(t target.Target, holder string, theirs *ringmodv1.Copy)
	Suspects Suspects
}

// Suspects queues versions that have had several contents.
type Suspects chan module.Version

// NewSuspects returns an empty queue.
func NewSuspects() Suspects { return make(Suspects, maxSuspects) }

// Add queues m, unless the queue is full.
func (s Suspects) Add(m module.Version) {
	work.TrySend(s, m)
}

// Run compares each suspect with all nodes until they agree.
func (c Conflicts) Run(ctx context.Context) error {
	open := map[module.Version]bool{}
	tick := time.Tick(recheckInterval)
	passes := task.Periodic(ctx, "conflicts")
	for {
		select {
		case m := <-c.Suspects:
			if !c.Cluster.Archives && !c.compare(ctx, m) { // or else the archived content prevails
				open[m] = true
			}
		case <-tick:
			maps.DeleteFunc(open, func(m module.Version, _ bool) bool { return c.compare(ctx, m) })
			if len(open) == 0 {
				passes.Succeeded()
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// compare reports whether no node contradicts the local files of m.
func (c Conflicts) compare(ctx context.Context, m module.Version) (agreed bool) {
	agreed = true
	for _, kind := range []target.Kind{target.Zip, target.Mod} { // in this order, because the .mod follows the zip
		t, err := target.ForVersion(m, kind)
		if err != nil {
			break
		}
		own, err := c.Own(ctx, t)
		var all map[string][]*ringmodv1.Holding
		if own.GetCopy() != nil {
			all, err = c.Cluster.Holdings(ctx, true, t)
		}
		agreed = agreed && err == nil
		for id, files := range all {
			theirs := files[0].GetCopy()
			if theirs.GetH1() != "" && theirs.GetH1() != own.GetCopy().GetH1() && theirs.GetStoredAge().AsDuration() < time.Since(c.Cluster.PurgeTime(m)) {
				agreed = false
				c.Resolve(t, id, theirs)
			}
		}
	}
	return agreed
}
