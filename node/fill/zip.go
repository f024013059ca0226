package fill

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/local"
	"github.com/ringmod/ringmod/node/route"
)

// copyBuffer is the maximum size, in bytes, of the buffer used to copy or compare a zip.
const copyBuffer = 256 << 10

// zipFill writes a zip to disk while requests read it. If a source fails partway, the next source's
// content is compared with the written bytes, so that readers continue and two zips are never
// mixed. If the disk fails, writing continues in memory, except for pulls and prefetches.
type zipFill struct {
	fills   *operation
	target  target.Target
	flight  *flight
	area    local.Area // where the zip is stored: the main store or the hot copies
	replica bool       // the zip is being copied from another node for storage only, so no request reads it
	replace bool       // overwrite an existing copy

	pending  store.Pending    // nil until a source has responded
	file     store.File       // read handle of the pending file
	written  int64            // bytes written to the pending file
	size     int64            // size reported to readers; -1 while unknown
	download *verify.Download // hashes the zip as it arrives; nil while relying on another node's hash
}

// fillZip streams a zip to disk. Waiting requests get its last bytes only after it is verified.
func (f *operation) fillZip(ctx context.Context, t target.Target, fl *flight) error {
	f.Files.Writes.Stir()
	z := &zipFill{fills: f, target: t, flight: fl, area: f.Files.Store, size: -1}
	defer z.cleanup()
	direct, err := f.trySources(ctx, t, fl, func(s *route.Supply) error {
		fl.op.Keep()
		return z.fillFrom(ctx, s)
	})
	if direct != nil {
		f.slot.Release()
		return z.handOver(ctx, direct)
	}
	return err
}

// cleanup stops hashing and aborts the pending file. It does not affect a committed zip.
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

// handOver moves the waiting requests to another flight, which fetches the same zip from upstream.
// If that flight's bytes differ from those written so far, current readers fail.
func (z *zipFill) handOver(ctx context.Context, direct *flight) error {
	generation := max(1, direct.snapshot().generation) // generation 0 means that the other flight has no content yet
	if z.written > 0 {
		obj, err := z.fills.follow(ctx, direct, cacheapi.Request{Target: z.target}, false)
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

// fillFrom receives, verifies and commits the zip from s.
func (z *zipFill) fillFrom(ctx context.Context, s *route.Supply) error {
	if s.Suspect {
		z.flight.update(func() { z.flight.suspect = true })
	}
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
	z.setLocal(true)
	if z.fills.Verified != nil {
		z.fills.Verified(z.target.Module())
	}
	f := z.flight
	release := func() { f.verified, f.size, f.proof = true, f.written, p }
	if z.fills.Copier == nil { // with a Copier, clients must also wait for the commit and replication
		z.markForRecovery(ctx, p)
		f.update(release)
	}
	z.commit(ctx, p) // commit while holding the fill's concurrency slot, so that the slots limit the number of open files
	f.update(release)
	return nil
}

func (z *zipFill) setLocal(local bool) { z.flight.update(func() { z.flight.local = local }) }

// switchFile copies the first keep bytes of the current file to a new file and continues there. The
// new file is on disk, or in memory if the disk fails. If writeErr is not nil, a failed write
// caused the switch: the content is unchanged, so readers continue. Otherwise the content is new,
// so flight.generation is incremented and current readers fail.
func (z *zipFill) switchFile(ctx context.Context, keep, size int64, writeErr error) error {
	if z.pending == nil && z.fills.options.IsPrefetch() {
		if err := z.fills.CheckPrefetchSpace(max(0, size)); err != nil {
			return fault.NoPrefetchSpace(err)
		}
	}
	_, inMemory := z.pending.(*memoryZip)
	sameContent, hashing := writeErr != nil, z.download != nil
	var next store.Pending
	var file store.File
	if !inMemory && !sameContent {
		if next, writeErr = z.create(); writeErr == nil {
			file, writeErr = z.prepare(next, keep, size)
		}
	}
	if writeErr != nil && z.fills.options.IsPrefetch() { // the memory buffer is reserved for zips that a client is waiting for
		return fault.NoPrefetchSpace(writeErr)
	}
	if writeErr != nil && (inMemory || !z.mayBuffer(ctx, writeErr)) {
		return memoryError(z.target, writeErr)
	}
	if inMemory || writeErr != nil {
		buffered, err := newMemoryZip(ctx, z.fills.memory, max(keep, size))
		if err == nil {
			file, err = z.prepare(buffered, keep, size)
		}
		if err != nil {
			return memoryError(z.target, err)
		}
		next = buffered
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

// create creates a pending file. It times out on a hung disk, unless z.replica is set.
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

// prepare copies the first keep bytes of the current file to p and opens p. On error it aborts p.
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

// mayBuffer logs the store error err and reports whether the zip may be served from memory instead.
func (z *zipFill) mayBuffer(ctx context.Context, err error) bool {
	local.LogStoreError(ctx, z.fills.Log, z.target.String(), err)
	return !z.replica && !errors.Is(err, fs.ErrClosed) && !errors.Is(err, store.ErrPurged)
}

func (z *zipFill) startHashing(ctx context.Context) {
	if z.download == nil {
		z.download = z.fills.Verifier.Follow(ctx, z.file, z.fills.options)
		z.download.Advance(z.written)
	}
}

// receive copies s to the pending file, regardless of how fast the waiting requests read it.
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
		case err == io.EOF && z.contradictsLength(offset):
			return z.switchFile(ctx, offset, offset, nil)
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		}
	}
}

// contradictsLength reports whether the pending file cannot belong to a zip of n bytes.
func (z *zipFill) contradictsLength(n int64) bool {
	return n < z.written || (z.size >= 0 && n != z.size)
}

func lengthMismatch(s *route.Supply, got int64) error {
	return &cacheapi.Error{Reason: cacheapi.Broken, Source: s.Name, Text: fmt.Sprintf("received %d bytes, expected %d", got, s.Size)}
}

// writeAt handles a chunk b that was read from s at offset. It compares the part that is already
// written and appends the rest. If the content differs, it starts a new file (see switchFile).
func (z *zipFill) writeAt(ctx context.Context, s *route.Supply, offset int64, b []byte) error {
	end := offset + int64(len(b))
	if s.Size >= 0 && end > s.Size {
		return lengthMismatch(s, end)
	}
	overlap := max(0, min(z.written, end)-offset)
	tooLong := z.size >= 0 && end > z.size // treated as different content; otherwise a reader that relies on the size would mistake a prefix for the whole zip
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
			return memoryError(z.target, err)
		}
	}
	z.written += int64(len(b))
	z.flight.update(func() { z.flight.written = z.written })
	if z.download != nil {
		z.download.Advance(z.written)
	}
	return nil
}

func (z *zipFill) matches(offset int64, want []byte) bool {
	if len(want) == 0 {
		return true
	}
	got := make([]byte, len(want))
	n, _ := z.file.ReadAt(got, offset) // an error results in a short read
	return n == len(want) && bytes.Equal(got, want)
}

// bufferSize returns the buffer size for a body of size bytes (-1 if unknown). Small buffers reduce
// garbage collection during a burst, and the extra byte lets a single Read reach EOF.
func bufferSize(size int64) int64 {
	if size < 0 {
		return copyBuffer
	}
	return min(size+1, copyBuffer)
}

// prove returns the zip's hash and verification status. It trusts another node's hash if that node
// verified it or no checksum database covers the zip. Otherwise it computes and checks the hash.
// An unverified zip that was fetched, imported or forwarded must also pass checkContent.
func (z *zipFill) prove(ctx context.Context, s *route.Supply) (store.Proof, error) {
	if s.Object != nil {
		if p := ProofOf(s.Object); p.H1 != "" && (p.Verified || z.fills.database(z.target) == nil) {
			if p.Verified || !s.IsForwarded() {
				return p, nil
			}
			return p, z.checkUnverified(ctx, s, p.H1)
		}
	}
	z.startHashing(ctx)
	z.setLocal(true)
	h1, err := z.download.Zip(z.target.Module(), z.written)
	z.setLocal(false)
	z.download.Close()
	z.download = nil
	if err != nil {
		return store.Proof{}, err
	}
	proof, err := z.fills.check(ctx, z.target, s, h1)
	if err != nil || proof.Verified {
		return proof, err
	}
	return proof, z.checkUnverified(ctx, s, h1)
}

func (z *zipFill) checkUnverified(ctx context.Context, s *route.Supply, h1 string) error {
	goMod, err := modhash.ModInZip(z.target.Module(), z.file, z.written)
	if err != nil && s.Object == nil {
		return fault.Disk(err) // prove has validated the zip, so this is a disk error
	}
	if goMod == nil {
		if err := z.checkNotEmpty(ctx, s); err != nil {
			return err
		}
	}
	return z.fills.checkContent(ctx, z.target, s, h1, goMod)
}

// markForRecovery writes a recovery record for the verified zip, so that the next process commits
// it if this process is killed. The write has a timeout, so a slow disk cannot block clients.
func (z *zipFill) markForRecovery(ctx context.Context, p store.Proof) {
	pending := z.pending
	if _, inMemory := pending.(*memoryZip); inMemory {
		return
	}
	_, err := work.Within(store.Patience, func() (any, error) { return nil, store.Survive(pending, p) }, func(any, error) {})
	if errors.Is(err, errors.ErrUnsupported) { // the store is wrapped by a type that has no Unwrap method
		z.fills.Log.WarnContext(ctx, "crash recovery is unavailable for this zip", "key", z.target.String(), "err", err)
	} else if err != nil {
		z.fills.Log.DebugContext(ctx, "failed to write crash recovery record for zip", "key", z.target.String(), "err", err)
	}
}

// commit stores the zip, unless it is in memory or a duplicate, and hands the open file to the
// requests that wait for the complete zip. If the commit fails, the zip moves to memory. If that
// also fails, those requests fetch it again.
func (z *zipFill) commit(ctx context.Context, p store.Proof) {
	_, inMemory := z.pending.(*memoryZip)
	if !inMemory && !z.replace && z.fills.isDuplicate(ctx, z.target) {
		return
	}
	entry, err := z.pending.Commit(p)
	if err != nil {
		if err := z.switchFile(ctx, z.written, z.size, err); err != nil { // switchFile logs the commit error, except for a prefetch
			return
		}
		inMemory = true
		entry, _ = z.pending.Commit(p) // committing a memoryZip cannot fail
	}
	if z.replica {
		return
	}
	f := z.flight
	f.update(func() { f.entry, f.file = entry, z.file })
	z.pending = nil
	if inMemory {
		z.fills.recordUnstored(z.target, p)
		z.fills.memory.unstored.add(z.target.String(), f, func() { z.fills.retryStore(ctx, z.target, f) })
	} else {
		z.fills.replicate(ctx, z.target, f)
	}
}
