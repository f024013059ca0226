package fill

import (
	"context"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/route"
)

// ProofOf converts the result of obj.Proof.
func ProofOf(obj *cacheapi.Object) (p store.Proof) {
	p.H1, p.Verified = obj.Proof()
	return p
}

// fillSmall fetches and verifies a .info or .mod file. It normally queues the write, so that
// callers do not wait for the disk. Imports and fills that must be replicated write synchronously.
func (f *operation) fillSmall(ctx context.Context, t target.Target, fl *flight) (o local.Small, err error) {
	direct, err := f.trySources(ctx, t, fl, func(s *route.Supply) error {
		fl.op.Keep()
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
	case f.Copier == nil && f.options.Import == nil:
		f.recordUnstored(t, o.Proof)
		return o, f.Files.Writes.Put(ctx, t.String(), o.Data, o.Proof)
	}
	if err := local.Put(f.Files.Store, t.String(), o); err != nil {
		local.LogStoreError(ctx, f.Log, t.String(), err)
		if f.options.Import != nil { // an import must report the failure, because upstream may not have the file
			return local.Small{}, fault.Disk(err)
		}
		f.recordUnstored(t, o.Proof)
		return o, nil // the caller still gets the object
	}
	f.replicate(ctx, t, fl)
	return o, nil
}

// readSmall reads and verifies a .info or .mod file. It skips the checksum database if the sending
// node has already verified the same hash.
func (f *operation) readSmall(ctx context.Context, t target.Target, s *route.Supply) (local.Small, error) {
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
		err = f.checkContent(ctx, t, s, h1, data)
	}
	return local.Small{Data: data, Proof: proof}, err
}
