package gateway

import (
	"bytes"
	"io"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
)

// Purges reports which modules and versions operators have purged.
type Purges interface{ resolve.Rules }

// Drop evicts purged objects from memory, along with lists, @latest responses and queries that name
// a purged version. Other entries stay, as reloading one could yield an older response.
func (g *Gateway) Drop(purged func(name string) bool) {
	isPurged := func(e *entry) bool { return purged(e.target.String()) }
	g.immutable.drop(isPurged)
	g.hotZips.Drop(purged)
	g.cfg.Policy.Drop(purged)
	g.newestMu.Lock()
	defer g.newestMu.Unlock()
	g.mutable.drop(func(e *entry) bool { return isPurged(e) || g.namesPurged(e) })
}

func (g *Gateway) namesPurged(e *entry) bool {
	kept, err := resolve.Filter(g.cfg.Purges, e.target, e.body)
	return err != nil || len(kept) < len(e.body) || g.cfg.Purges.Check(e.target.String()) != nil
}

// removePurged filters purged versions out of obj, in case the node has not received the purge yet.
func (g *Gateway) removePurged(t target.Target, obj *cacheapi.Object) error {
	if t.Kind.Immutable() || t.Kind.Sumdb() {
		return nil
	}
	body, err := obj.ReadAll(cacheapi.MaxText)
	if err != nil {
		return err
	}
	kept, err := resolve.Filter(g.cfg.Purges, t, body)
	if len(kept) < len(body) {
		obj.Size, obj.SHA256 = int64(len(kept)), [32]byte{}
	}
	obj.Body = io.NopCloser(bytes.NewReader(kept))
	return err
}
