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
type keeper struct {
	state State // nil keeps nothing
	log   *slog.Logger

	replicasFlag int // the configured replication factor

	saving sync.Mutex // held while state is written
	saved  atomic.Pointer[Saved]
}

// load returns the last life's state. A damaged one costs little: the others know
// the epochs.
func (k *keeper) load(ctx context.Context) (s Saved) {
	if k.state != nil {
		var err error
		if s, err = k.state.Load(); err != nil {
			k.log.WarnContext(ctx, "failed to read membership state, starting without it", "err", err)
			s = Saved{}
		}
	}
	k.saved.Store(&s)
	return s
}

// reserve makes sure that a restart begins above the epoch of own, with its state and replica
// setting.
func (k *keeper) reserve(ctx context.Context, own ring.Member) {
	if last := k.saved.Load(); last != nil && own.Epoch <= last.Epoch && own.State == last.State && !k.replicasChanged(last, own) {
		return
	}
	k.update(ctx, func(next *Saved) bool {
		if k.replicasChanged(next, own) {
			next.Replicas, next.ReplicasFlag = own.Replicas, k.replicasFlag
		}
		if next.State = own.State; own.Epoch > next.Epoch {
			next.Epoch = own.Epoch + epochReserve
		}
		return true
	})
}

// replicasChanged reports whether own has a new setting, or the flag has been edited to match it.
func (k *keeper) replicasChanged(saved *Saved, own ring.Member) bool {
	return own.Replicas != saved.Replicas || k.replicasFlag == own.Replicas.Count && k.replicasFlag != saved.ReplicasFlag
}

func (k *keeper) remember(ctx context.Context, living []netip.AddrPort) {
	var seeds []string
	for _, a := range living[:min(len(living), maxSaved)] {
		seeds = append(seeds, a.String())
	}
	k.update(ctx, func(next *Saved) bool {
		news := len(seeds) > 0 && !slices.Equal(seeds, next.Seeds)
		if news {
			next.Seeds = seeds
		}
		return news
	})
}

// update saves what change makes of what was saved last, if it returns true.
func (k *keeper) update(ctx context.Context, change func(*Saved) bool) {
	if k.state == nil {
		return
	}
	k.saving.Lock()
	defer k.saving.Unlock()
	var next Saved
	if last := k.saved.Load(); last != nil {
		next = *last
	}
	if !change(&next) {
		return
	}
	if err := k.state.Save(next); err != nil {
		k.log.ErrorContext(ctx, "failed to save membership state", "err", err)
		return
	}
	k.saved.Store(&next)
}
