package usage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Each node stores the position in every other node's changeLog up to which it has received that
// node's rows. A sender that has to make sure of all rows therefore sends only the later ones.
const maxPosition = 64 // bytes

var errDamaged = errors.New("the table of downloads lost rows during the transfer")

// swapPosition returns the stored position of a request's sender, and stores any new one.
func (r *Replicator) swapPosition(req *ringmodv1.RecordUsageRequest, damage table.Damage) ([]byte, error) {
	if req.GetSender() == "" || len(req.GetPosition()) > maxPosition {
		return nil, nil
	}
	if _, ok := r.cfg.Cluster.View().Find(req.GetSender()); !ok {
		return nil, nil
	}
	if !r.continueTransfer(req, damage) {
		return nil, errDamaged
	}
	stored, put, err := changes.Summary{DB: r.cfg.Store.db, Name: Table + " from " + req.GetSender()}.Get()
	old, valid := bytes.CutPrefix(stored, []byte(damage.Encode()))
	if !valid {
		old = nil
	}
	if err == nil && len(req.GetPosition()) > 0 && !bytes.Equal(old, req.GetPosition()) {
		err = r.cfg.Store.db.Apply(put(append([]byte(damage.Encode()), req.GetPosition()...)))
	}
	return old, err
}

// continueTransfer reports whether the claims or the position that end a transfer still hold. They do
// not if the table was damaged after the sender had requested its position.
func (r *Replicator) continueTransfer(req *ringmodv1.RecordUsageRequest, damage table.Damage) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before, started := r.transfers[req.GetSender()]
	r.transfers[req.GetSender()] = damage
	return !started || before == damage || len(req.GetClaims())+len(req.GetPosition()) == 0
}

// logEnd returns the end of changeLog, which it starts if necessary, and the epoch of the node's
// index. Another release may have written rows without logging them, which changes that epoch.
func (s *Store) logEnd() (end changes.Position, epoch uint64, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if end, err = changeLog.End(s.db); err == nil && end.Epoch == 0 {
		if err = s.db.Apply(changeLog.Append(nil, false, 0, nil)...); err == nil {
			end, err = changeLog.End(s.db)
		}
	}
	objects, objectsErr := changes.Log(changes.Table).End(s.db)
	return end, objects.Epoch, cmp.Or(err, objectsErr)
}

// eachUnconfirmed visits the rows that a usable node may lack. Once they are sent, the caller passes
// position to exchangePositions, unless it is nil.
func (r *Replicator) eachUnconfirmed(ctx context.Context, s *sender, view *ring.View, visit func(row) bool) (position []byte, err error) {
	store := r.cfg.Store
	// A leaving node has to find out whether any row is left without a copy.
	if self, ok := view.Find(r.cfg.Self); store.size() <= pageRows || !ok || view.Member(self).State == ring.Leaving {
		return nil, store.scan("", visit)
	}
	end, epoch, err := store.logEnd()
	if err != nil || epoch == 0 {
		return nil, store.scan("", visit)
	}
	revision, from := fmt.Sprint(epoch, damageOf(store.db), assignmentOf(view)), end
	for _, theirs := range s.exchangePositions(ctx, view, nil) {
		if p := changes.DecodePosition(theirs, revision); p.Epoch == end.Epoch && p.Next <= end.Next {
			from.Next = min(from.Next, p.Next)
		} else {
			from = changes.Position{}
		}
	}
	err = changeLog.Read(ctx, store.db, from, func(keys []string, _ changes.Position) error { return store.get(keys, visit) })
	if errors.Is(err, changes.ErrBehind) {
		err = store.scan("", visit)
	}
	return end.Encode(revision), err
}

// exchangePositions returns the positions that the usable nodes have for this one. If position is
// not nil, it replaces them.
func (s *sender) exchangePositions(ctx context.Context, view *ring.View, position []byte) (old [][]byte) {
	ids := peersync.IDs(peersync.Nearest(view, "", func(id string) bool { return id != s.self && s.usable(id) }))
	var mu sync.Mutex
	s.each(ctx, ids, func(ctx context.Context, id string) error {
		resp, err := s.invoke(ctx, id, &ringmodv1.RecordUsageRequest{Sender: s.self, Position: position})
		if err == nil {
			mu.Lock()
			defer mu.Unlock()
			old = append(old, resp.GetPosition())
		}
		return err
	})
	return old
}
