package fill

import (
	"context"
	"fmt"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/route"
)

// Take stores obj, another node's copy of t. As in a fill, obj is verified against the checksum
// database unless that node has already done so. An existing copy is kept unless replace is set.
func (f *Fills) Take(ctx context.Context, t target.Target, obj *cacheapi.Object, replace bool) error {
	if t.Kind == target.Zip {
		return f.takeZip(ctx, t, obj, f.Files.Store, replace)
	}
	o, err := f.readSmallCopy(ctx, t, obj)
	if err != nil {
		return err
	}
	if !replace && f.isDuplicate(ctx, t) {
		return nil
	}
	if replace {
		f.Files.Writes.Drop(func(name string) bool { return name == t.String() })
	}
	return local.Put(f.Files.Store, t.String(), o)
}

// TakeHot is like Take, but stores a hot copy. It closes obj.Body.
func (f *Fills) TakeHot(ctx context.Context, t target.Target, obj *cacheapi.Object) (err error) {
	defer work.Recover(ctx, f.Log, "fetching "+t.Describe(), &err, "key", t.String())
	defer obj.Body.Close()
	switch t.Kind {
	case target.Zip:
		return f.takeZip(ctx, t, obj, f.Files.Hot, false)
	case target.Info, target.Mod:
		o, err := f.newOperation(cacheapi.Options{}).readSmall(ctx, t, route.NodeSupply(obj))
		if err != nil {
			return err
		}
		return local.Put(f.Files.Hot, t.String(), o)
	default:
		return fmt.Errorf("objects of kind %s cannot be stored as hot copies", t.Kind)
	}
}

// takeZip verifies and stores another node's zip, using a flight that no request can join.
func (f *Fills) takeZip(ctx context.Context, t target.Target, obj *cacheapi.Object, to local.Area, replace bool) error {
	z := &zipFill{fills: f.newOperation(cacheapi.Options{}), target: t, flight: newFlight(t.String()), area: to, size: -1, replica: true, replace: replace}
	defer z.cleanup()
	if err := z.fillFrom(ctx, route.NodeSupply(obj)); err != nil {
		return err
	}
	stored, err := to.Open(ctx, t.String())
	if err != nil { // a failed write has already been logged
		return fmt.Errorf("failed to store %s: %w", t, fault.ErrDisk)
	}
	return stored.File.Close()
}

// readSmallCopy reads and verifies another node's copy of a small object. For checksum database
// files it checks only the format, because the node that fetched them has verified their proofs.
func (f *Fills) readSmallCopy(ctx context.Context, t target.Target, obj *cacheapi.Object) (local.Small, error) {
	s := route.NodeSupply(obj)
	if !t.Kind.Sumdb() {
		return f.newOperation(cacheapi.Options{}).readSmall(ctx, t, s)
	}
	data, err := s.ReadAll(t)
	if err == nil {
		err = checkSumdbFile(t, data)
	}
	return local.Small{Data: data}, err
}
