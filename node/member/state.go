package member

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ringmod/ringmod/internal/sysfile"
	"github.com/ringmod/ringmod/ring"
)

const (
	epochReserve = 1024 // epochs per write to disk
	maxSaved     = 64   // addresses
)

// Saved is what a process keeps of the cluster across restarts.
type Saved struct {
	Epoch uint64     `json:"epoch"`          // not below any that this process has written
	State ring.State `json:"state,omitzero"` // of the own entry; 0: not known
	Seeds []string   `json:"seeds"`          // ip:port of the members known last

	// Replicas is the cluster-wide replication factor that the node has adopted.
	Replicas ring.ReplicaSetting `json:"replicas,omitzero"`
	// ReplicasFlag is the node's configured factor when it adopted Replicas or last agreed with it.
	// It reveals later edits, which have no effect.
	ReplicasFlag int `json:"replicas_flag,omitzero"`
}

// State keeps a Saved. Methods are called one at a time.
type State interface {
	// Load returns what was saved last; the zero value if nothing ever was.
	Load() (Saved, error)
	// Save replaces it, durably.
	Save(s Saved) error
}

// FileState keeps a Saved as JSON in the file of this name.
type FileState string

// Load reads the file; absence is the zero value.
func (f FileState) Load() (Saved, error) {
	b, err := os.ReadFile(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return Saved{}, nil
	}
	var s Saved
	if err == nil {
		err = json.Unmarshal(b, &s)
	}
	if err != nil {
		return Saved{}, fmt.Errorf("reading %s: %w", string(f), err)
	}
	return s, nil
}

// Save replaces the file.
func (f FileState) Save(s Saved) error {
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return sysfile.WriteAtomic(string(f), append(b, '\n'), 0o600)
}

// keeper saves before it is needed. A caller that only has to know that something is saved
// does not wait for a disk that hangs.
type persister struct {
	state State // nil keeps nothing
	log   *slog.Logger

	replicasFlag int // the configured replication factor

	saving sync.Mutex // held while state is written
	saved  atomic.Pointer[Saved]
}

// load returns the last life's state. A damaged one costs little: the others know
// the epochs.
func (p *persister) load(ctx context.Context) (s Saved) {
	if p.state != nil {
		var err error
		if s, err = p.state.Load(); err != nil {
			p.log.WarnContext(ctx, "failed to read membership state, starting without it", "err", err)
			s = Saved{}
		}
	}
	p.saved.Store(&s)
	return s
}

// reserve makes sure that a restart begins above the epoch of own, with its state and replica
// setting.
func (p *persister) reserve(ctx context.Context, own ring.Member) {
	if last := p.saved.Load(); last != nil && own.Epoch <= last.Epoch && own.State == last.State && !p.replicasChanged(last, own) {
		return
	}
	p.update(ctx, func(next *Saved) bool {
		if p.replicasChanged(next, own) {
			next.Replicas, next.ReplicasFlag = own.Replicas, p.replicasFlag
		}
		if next.State = own.State; own.Epoch > next.Epoch {
			next.Epoch = own.Epoch + epochReserve
		}
		return true
	})
}

// replicasChanged reports whether own has a new setting, or the flag has been edited to match it.
func (p *persister) replicasChanged(saved *Saved, own ring.Member) bool {
	return own.Replicas != saved.Replicas || p.replicasFlag == own.Replicas.Count && p.replicasFlag != saved.ReplicasFlag
}

func (p *persister) saveSeeds(ctx context.Context, live []netip.AddrPort) {
	var seeds []string
	for _, a := range live[:min(len(live), maxSaved)] {
		seeds = append(seeds, a.String())
	}
	p.update(ctx, func(next *Saved) bool {
		changed := len(seeds) > 0 && !slices.Equal(seeds, next.Seeds)
		if changed {
			next.Seeds = seeds
		}
		return changed
	})
}

// update saves what change makes of what was saved last, if it returns true.
func (p *persister) update(ctx context.Context, change func(*Saved) bool) {
	if p.state == nil {
		return
	}
	p.saving.Lock()
	defer p.saving.Unlock()
	var next Saved
	if last := p.saved.Load(); last != nil {
		next = *last
	}
	if !change(&next) {
		return
	}
	if err := p.state.Save(next); err != nil {
		p.log.ErrorContext(ctx, "failed to save membership state", "err", err)
		return
	}
	p.saved.Store(&next)
}
