package fill

import (
	"context"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/upstream"
	"github.com/ringmod/ringmod/node/verify"
)

// ProofOf returns the hash and verification status of obj. If obj is being filled, the result is
// valid only after its body has been read to the end.
func ProofOf(obj *cache.Object) store.Proof {
	if body, ok := obj.Body.(interface{ Proof() (string, bool) }); ok {
		h1, verified := body.Proof()
		return store.Proof{H1: h1, Verified: verified}
	}
	return store.Proof{H1: obj.H1, Verified: obj.Verified}
}

// fillSmall fetches and verifies a .info or .mod file. It normally queues the write, so that
// callers do not wait for the disk. Imports and fills that must be replicated write synchronously.
func (f *Fills) fillSmall(ctx context.Context, t target.Target, fl *flight) (o local.Small, err error) {
	direct, err := f.trySources(ctx, t, fl, func(s *route.Supply) error {
		fl.update(func() { fl.source = s.Source })
		o, err = f.readSmall(ctx, t, s)
		return err
	})
	switch {
	case err != nil:
		return local.Small{}, err
	case direct != nil:
		fl.update(func() { fl.next = direct })
		return local.Small{}, nil
	case f.isDuplicate(ctx, t):
		return o, nil
	case f.Copier == nil && !upstream.HasBundle(ctx):
		return o, f.Files.Writes.Put(ctx, t.String(), o.Data, o.Proof)
	}
	if err := local.Put(f.Files.Store, t.String(), o); err != nil {
		local.LogStoreError(ctx, f.Log, t.String(), err)
		if upstream.HasBundle(ctx) { // an import must report the failure, because upstream may not have the file
			return local.Small{}, fault.Disk(err)
		}
		return o, nil // the caller still gets the object
	}
	f.replicate(ctx, t, fl)
	return o, nil
}

// readSmall reads and verifies a .info or .mod file. It skips the checksum database if the sending
// node has already verified the same hash.
func (f *Fills) readSmall(ctx context.Context, t target.Target, s *route.Supply) (local.Small, error) {
	data, err := s.ReadAll(t)
	if err != nil {
		return local.Small{}, err
	}
	h1 := ""
	if t.Kind == target.Mod {
		h1, err = verify.Mod(t, data)
	} else {
		err = verify.Info(t, data)
	}
	if err != nil {
		return local.Small{}, err
	}
	proof := store.Proof{H1: h1, Verified: true}
	if s.Object == nil || ProofOf(s.Object) != proof {
		proof, err = f.check(ctx, t, s, h1)
	}
	if err == nil {
		err = f.checkVersion(ctx, t, s, h1, data)
	}
	return local.Small{Data: data, Proof: proof}, err
}
