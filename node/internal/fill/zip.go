package fill

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/fault"
	"github.com/ringmod/ringmod/node/internal/gate"
	"github.com/ringmod/ringmod/node/internal/local"
	"github.com/ringmod/ringmod/node/internal/route"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/verify"
)

// copyBuffer is the unit in which a zip goes to disk.
const copyBuffer = 256 << 10

// zipFill is a zip on its way to the disk while followers read it. When its source
// breaks off, another one goes on: what is here already is compared, so
// that followers notice nothing, and bytes of two different zips never mix.
//
// When the disk takes no more, it goes on in memory (spool), so that followers notice
// that as little, unless taken says that there are none.
type zipFill struct {
	fills   *Fills
	target  target.Target
	flight  *flight
	area    local.Area // where it goes
	replica bool       // from another node, to be stored and not to be followed
	replace bool       // what is here already

	pending  store.Pending    // nil before there is a supply
	file     store.File       // reads what pending has
	written  int64            // bytes of pending
	size     int64            // as told to followers, -1 while unknown
	download *verify.Download // hashes what arrives; nil while another node vouches for it
}

// fillZip streams a zip to disk, verifies it, and only then releases its last
// bytes.
func (f *Fills) fillZip(ctx context.Context, t target.Target, fl *flight) error {
	f.Files.Writes.Stir()
	z := &zipFill{fills: f, target: t, flight: fl, area: f.Files.Store, size: -1}
	defer z.cleanup()
	direct, err := f.trySources(ctx, t, fl, func(s *route.Supply) error { return z.fillFrom(ctx, s) })
	if direct != nil {
		return z.handOver(ctx, direct)
	}
	return err
}

// drop ends what is pending; nothing happens to what is stored.
func (z *zipFill) cleanup() {
	if z.download != nil {
		z.download.Close()
		z.download = nil
	}
	if z.pending != nil {
		_ = z.file.Close()
		z.pending.Abort()
	}
}

// handOver leaves the followers to another fill of this node, if that brings the bytes that
// are here already.
func (z *zipFill) handOver(ctx context.Context, direct *flight) error {
	generation := max(1, direct.snapshot().generation) // it may have no bytes yet
	if z.written > 0 {
		obj, err := z.fills.follow(ctx, direct, cache.Request{Target: z.target}, false)
		if err != nil {
			return err
		}
		defer obj.Body.Close()
		if r, running := obj.Body.(*fillReader); running {
			generation = r.generation
		}
		buf := make([]byte, copyBuffer)
		for offset := int64(0); offset < z.written; {
			n, err := io.ReadFull(obj.Body, buf[:min(copyBuffer, z.written-offset)])
			if err != nil || !z.matches(offset, buf[:n]) {
				z.flight.update(func() { z.flight.generation++ })
				break
			}
			offset += int64(n)
		}
	}
	z.flight.update(func() { z.flight.next, z.flight.nextGeneration = direct, generation })
	return nil
}

// take makes the zip from what s gives.
func (z *zipFill) fillFrom(ctx context.Context, s *route.Supply) error {
	switch {
	case z.pending == nil, z.size >= 0 && s.Size >= 0 && z.size != s.Size:
		if err := z.switchFile(ctx, 0, s.Size, nil); err != nil {
			return err
		}
	case z.size < 0 && s.Size >= 0:
		z.size = s.Size
	}
	z.flight.update(func() { z.flight.size, z.flight.source = z.size, s.Source })
	if s.Object == nil {
		z.startHashing(ctx)
	}
	if err := z.receive(ctx, s); err != nil {
		return err
	}
	p, err := z.prove(ctx, s)
	if err != nil {
		return err
	}
	if z.fills.Verified != nil {
		z.fills.Verified(z.target.Module())
	}
	f := z.flight
	release := func() { f.verified, f.size, f.proof = true, f.written, p }
	if z.fills.Copier == nil { // else no client has all of it before it counts as stored
		z.markForRecovery(ctx, p)
		f.update(release)
	}
	z.commit(ctx, p) // in its place among the fills, which bounds the files that are open
	f.update(release)
	return nil
}

// begin goes on in another file, with the first keep bytes of the one before. It is on the disk
// or, when that takes none, in memory. failed is why the disk did not take the bytes that
// come: then readers go on as well, where they learn else that theirs has come to nothing.
func (z *zipFill) switchFile(ctx context.Context, keep, size int64, writeErr error) error {
	if z.pending == nil && gate.IsPrefetch(ctx) {
		if err := z.fills.CheckPrefetchSpace(max(0, size)); err != nil {
			return fault.NoPrefetchSpace(err)
		}
	}
	_, inMemory := z.pending.(*spool)
	sameContent, hashing := writeErr != nil, z.download != nil
	var next store.Pending
	var file store.File
	if !inMemory && !sameContent {
		if next, writeErr = z.create(); writeErr == nil {
			file, writeErr = z.prepare(next, keep, size)
		}
	}
	if writeErr != nil && gate.IsPrefetch(ctx) { // the memory is for clients
		return fault.NoPrefetchSpace(writeErr)
	}
	if writeErr != nil && (inMemory || !z.maySpool(ctx, writeErr)) {
		return spoolError(z.target, writeErr)
	}
	if inMemory || writeErr != nil {
		spooled, err := newSpool(ctx, z.fills.memory, max(keep, size))
		if err == nil {
			file, err = z.prepare(spooled, keep, size)
		}
		if err != nil {
			return spoolError(z.target, err)
		}
		next = spooled
	}
	z.cleanup()
	z.pending, z.file, z.written, z.size = next, file, keep, size
	z.flight.update(func() {
		f := z.flight
		f.pending, f.written, f.size = next, keep, size
		if !sameContent {
			f.generation++
		}
	})
	if sameContent && hashing {
		z.startHashing(ctx)
	}
	return nil
}

// create begins a file on the disk. Clients do not wait for one that hangs.
func (z *zipFill) create() (store.Pending, error) {
	create := func() (store.Pending, error) { return z.area.Create(z.target.String()) }
	if z.replica {
		return create()
	}
	return work.Within(store.Patience, create, func(p store.Pending, err error) {
		if err == nil {
			p.Abort()
		}
	})
}

// prepare gives p the first keep bytes, and opens it.
func (z *zipFill) prepare(p store.Pending, keep, size int64) (file store.File, err error) {
	err = p.Reserve(max(0, size))
	if err == nil && keep > 0 {
		_, err = io.Copy(p, io.NewSectionReader(z.file, 0, keep))
	}
	if err == nil {
		file, err = p.Open()
	}
	if err != nil {
		p.Abort()
	}
	return file, err
}

// mayPass tells whether the zip may be passed on though it cannot be stored.
func (z *zipFill) maySpool(ctx context.Context, err error) bool {
	local.LogStoreError(ctx, z.fills.Log, z.target.String(), err)
	return !z.replica && !errors.Is(err, fs.ErrClosed) && !errors.Is(err, store.ErrPurged)
}

// follow hashes what is there and what comes, as no node vouches for it.
func (z *zipFill) startHashing(ctx context.Context) {
	if z.download == nil {
		z.download = z.fills.Verifier.Follow(ctx, z.file)
		z.download.Advance(z.written)
	}
}

// receive copies what s gives at its speed.
func (z *zipFill) receive(ctx context.Context, s *route.Supply) error {
	buf := make([]byte, bufferSize(s.Size))
	for offset := int64(0); ; {
		n, err := s.Body.Read(buf)
		if err := z.writeAt(ctx, s, offset, buf[:n]); err != nil {
			return err
		}
		offset += int64(n)
		switch {
		case err == io.EOF && s.Size >= 0 && offset != s.Size:
			return lengthMismatch(s, offset)
		case err == io.EOF && (offset < z.written || (z.size >= 0 && offset != z.size)):
			return z.switchFile(ctx, offset, offset, nil)
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		}
	}
}

func lengthMismatch(s *route.Supply, got int64) error {
	return &cache.Error{Reason: cache.Broken, Source: s.Name, Text: fmt.Sprintf("received %d bytes, expected %d", got, s.Size)}
}

// put takes the bytes of s at that place: those that are here are compared, the
// others appended.
func (z *zipFill) writeAt(ctx context.Context, s *route.Supply, offset int64, b []byte) error {
	end := offset + int64(len(b))
	if s.Size >= 0 && end > s.Size {
		return lengthMismatch(s, end)
	}
	overlap := max(0, min(z.written, end)-offset)
	tooLong := z.size >= 0 && end > z.size // a reader that counts would take the first of them for all
	if tooLong || !z.matches(offset, b[:overlap]) {
		if err := z.switchFile(ctx, min(offset, z.written), s.Size, nil); err != nil {
			return err
		}
		if s.Object == nil {
			z.startHashing(ctx)
		}
		overlap = 0
	}
	if b = b[overlap:]; len(b) == 0 {
		return nil
	}
	if _, err := z.pending.Write(b); err != nil {
		if err := z.switchFile(ctx, z.written, z.size, err); err != nil {
			return err
		}
		if _, err := z.pending.Write(b); err != nil {
			return spoolError(z.target, err)
		}
	}
	z.written += int64(len(b))
	z.flight.update(func() { z.flight.written = z.written })
	if z.download != nil {
		z.download.Advance(z.written)
	}
	return nil
}

// has reports whether the file has these bytes at that place.
func (z *zipFill) matches(offset int64, want []byte) bool {
	if len(want) == 0 {
		return true
	}
	got := make([]byte, len(want))
	n, _ := z.file.ReadAt(got, offset) // an error shows as too few bytes
	return n == len(want) && bytes.Equal(got, want)
}

// bufferFor returns how large a buffer serves a body of size bytes, -1 if unknown:
// most zips are smaller than copyBuffer, and the buffers of a burst are what the
// garbage collector then has to do with. The one byte more lets a single Read meet
// the end.
func bufferSize(size int64) int64 {
	if size < 0 {
		return copyBuffer
	}
	return min(size+1, copyBuffer)
}

// prove returns what is known of the zip's hash: what the node that gave it
// says, if it has verified it or no checksum database can, else what we find.
func (z *zipFill) prove(ctx context.Context, s *route.Supply) (store.Proof, error) {
	if s.Object != nil {
		if p := ProofOf(s.Object); p.H1 != "" && (p.Verified || z.fills.database(z.target) == nil) {
			return p, nil
		}
	}
	z.startHashing(ctx)
	h1, err := z.download.Zip(z.target.Module(), z.written)
	z.download.Close()
	z.download = nil
	if err != nil {
		return store.Proof{}, err
	}
	return z.fills.check(ctx, z.target, s, h1)
}

// survive has the next process store the zip if this one is killed now. A disk that is late must not keep clients.
func (z *zipFill) markForRecovery(ctx context.Context, p store.Proof) {
	pending := z.pending
	if _, inMemory := pending.(*spool); inMemory {
		return
	}
	_, err := work.Within(store.Patience, func() (any, error) { return nil, store.Survive(pending, p) }, func(any, error) {})
	if errors.Is(err, errors.ErrUnsupported) { // a store wrapper lacks Unwrap
		z.fills.Log.WarnContext(ctx, "crash recovery is unavailable for this zip", "key", z.target.String(), "err", err)
	} else if err != nil {
		z.fills.Log.DebugContext(ctx, "failed to write crash recovery record for zip", "key", z.target.String(), "err", err)
	}
}

// commit stores the zip, unless it is in memory, and leaves it to followers that wait for all of
// it. When the disk fails now, the zip moves to memory; if that fails, too, they fetch it again.
func (z *zipFill) commit(ctx context.Context, p store.Proof) {
	_, inMemory := z.pending.(*spool)
	if !inMemory && !z.replace && z.fills.isDuplicate(ctx, z.target) {
		return
	}
	entry, err := z.pending.Commit(p)
	if err != nil {
		if err := z.switchFile(ctx, z.written, z.size, err); err != nil { // which has logged the first one
			return
		}
		inMemory = true
		entry, _ = z.pending.Commit(p) // memory takes it
	}
	if z.replica {
		return
	}
	f := z.flight
	f.update(func() { f.entry, f.file = entry, z.file })
	z.pending = nil
	if inMemory {
		z.fills.memory.unstored.add(z.target.String(), f, func() { z.fills.retryStore(ctx, z.target, f) })
	} else {
		z.fills.replicate(ctx, z.target, f)
	}
}
