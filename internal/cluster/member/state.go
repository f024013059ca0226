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
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/ring"
)

const (
	epochReserve = 1024 // the saved epoch is set this far ahead of the current one, so that most updates need no disk write
	maxSaved     = 64   // limit on saved member addresses
)

// Saved is the membership state that persists across restarts.
type Saved struct {
	Epoch uint64     `json:"epoch"`          // upper bound on the epochs that this member has used
	State ring.State `json:"state,omitzero"` // state of the local entry; 0 if unknown
	Seeds []string   `json:"seeds"`          // gossip addresses (ip:port) of the last known live members

	// Replicas is the cluster-wide replication factor that the node has adopted.
	Replicas ring.ReplicaSetting `json:"replicas,omitzero"`
	// ReplicasFlag is the value of --replicas when the node adopted Replicas, or when the two last
	// matched. It is used to detect later edits of the flag, which have no effect.
	ReplicasFlag int `json:"replicas_flag,omitzero"`

	history history
}

// savedFile is the content of a FileState.
type savedFile struct {
	Saved

	History history `json:"history,omitzero"`
}

// State is the storage for a Saved value. Its methods are never called concurrently.
type State interface {
	// Load returns the last saved value, or the zero value if there is none.
	Load() (Saved, error)
	// Save durably replaces the saved value.
	Save(s Saved) error
}

// FileState is a State that stores JSON in the named file.
type FileState string

// Load reads the file. It returns the zero value if the file does not exist.
func (f FileState) Load() (Saved, error) {
	b, err := os.ReadFile(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return Saved{}, nil
	}
	var s savedFile
	if err == nil {
		err = json.Unmarshal(b, &s)
	}
	if err != nil {
		return Saved{}, fmt.Errorf("reading %s: %w", string(f), err)
	}
	s.history = s.History
	return s.Saved, nil
}

// Save atomically replaces the file.
func (f FileState) Save(s Saved) error {
	b, err := json.Marshal(savedFile{s, s.history})
	if err != nil {
		return err
	}
	if err := sysfile.WriteAtomic(string(f), append(b, '\n'), 0o600); err != nil {
		return err
	}
	_ = sysfile.SyncDir(filepath.Dir(string(f))) // not every file system supports it
	return nil
}

// persister saves the membership state. It reserves epochs in advance and caches the saved value,
// so most entry updates need no write and do not block on a hung disk.
type persister struct {
	state State // if nil, nothing is saved
	log   *slog.Logger

	replicasFlag int // the configured replication factor

	saving sync.Mutex // held while state is written
	saved  atomic.Pointer[Saved]
}

// load returns the saved state. If that is unreadable, it returns the zero value, which is safe
// because the node learns its previous epoch from the other members.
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

// reserve saves own.State, own.Replicas and an epoch at least as high as own.Epoch, unless they are
// saved already. A restart then begins above that epoch.
func (p *persister) reserve(ctx context.Context, own ring.Member) {
	if last := p.saved.Load(); last != nil && own.Epoch <= last.Epoch && own.State == last.State && !p.replicasChanged(last, own) {
		return
	}
	p.update(ctx, func(next *Saved) bool {
		if p.replicasChanged(next, own) {
			next.Replicas, next.ReplicasFlag = own.Replicas, p.replicasFlag
		}
		next.State = own.State
		if own.Epoch > next.Epoch {
			next.Epoch = own.Epoch + epochReserve
		}
		return true
	})
}

// replicasChanged reports whether own.Replicas is unsaved, or --replicas was edited to match it.
func (p *persister) replicasChanged(saved *Saved, own ring.Member) bool {
	return own.Replicas != saved.Replicas || p.replicasFlag == own.Replicas.Count && p.replicasFlag != saved.ReplicasFlag
}

func (p *persister) saveSeeds(ctx context.Context, live []netip.AddrPort) {
	seeds := sliceutil.Map(live[:min(len(live), maxSaved)], netip.AddrPort.String)
	p.update(ctx, func(next *Saved) bool {
		changed := len(seeds) > 0 && !slices.Equal(seeds, next.Seeds)
		if changed {
			next.Seeds = seeds
		}
		return changed
	})
}

// update calls change on a copy of the state, and saves the copy if change returns true. A failure
// to save is only logged.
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
