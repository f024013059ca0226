package changelog

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	numBuckets = 256
	maxBatch   = maxEntrySize // bytes of entries in a message
)

// firstBatch returns as many entries as fit in a message, but at least one.
func firstBatch(changes []*change) []*change {
	size := 0
	for i, c := range changes {
		if size += proto.Size(c); size > maxBatch && i > 0 {
			return changes[:i]
		}
	}
	return changes
}

// Backup passes all entries to send.
func (l *Log) Backup(send func(*ringmodv1.ChangeBatch) error) error {
	var rest []*change
	l.mu.Lock()
	for _, s := range l.kinds {
		rest = append(rest, s.entries...)
	}
	l.mu.Unlock()
	for len(rest) > 0 {
		batch := firstBatch(rest)
		if err := send(&ringmodv1.ChangeBatch{Changes: batch}); err != nil {
			return err
		}
		rest = rest[len(batch):]
	}
	return nil
}

// Offer returns the first message of a comparison, with entries that the other node is expected to lack.
func (l *Log) Offer(news ...*change) *ringmodv1.ChangeSync {
	l.mu.Lock()
	defer l.mu.Unlock()
	offer := &ringmodv1.ChangeSync{Changes: firstBatch(news)}
	for _, digest := range l.digests {
		offer.Digest ^= digest
	}
	return offer
}

// Reply stores the entries in another node's message, and returns the next step of the comparison: a different digest
// is answered with those of the buckets, these with the IDs in the differing buckets, and IDs with the missing entries.
// It returns nil for nil.
func (l *Log) Reply(ctx context.Context, in *ringmodv1.ChangeSync) *ringmodv1.ChangeSync {
	if in == nil {
		return nil
	}
	l.Add(in.GetChanges()...)
	out := l.Offer()
	out.Unsaved = len(in.GetChanges()) > 0 && l.Save(ctx) != nil
	if out.GetDigest() == in.GetDigest() {
		return out
	}
	have := make(map[uint64]bool, len(in.GetHave()))
	for _, id := range in.GetHave() {
		have[id] = true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	out.BucketDigests = slices.Clone(l.digests[:])
	if len(in.GetBucketDigests()) != numBuckets {
		return out
	}
	var missing []*change
	for i, theirs := range in.GetBucketDigests() {
		if theirs == l.digests[i] {
			continue
		}
		out.Buckets = append(out.Buckets, byte(i))
		listed := slices.Contains(in.GetBuckets(), byte(i))
		for id, c := range l.buckets[i] {
			out.Have = append(out.Have, id)
			if listed && !have[id] {
				missing = append(missing, c)
			}
		}
	}
	slices.SortFunc(missing, newestFirst) // the receiver may drop the older ones
	out.Changes = firstBatch(missing)
	return out
}

// Sync makes this list equal to that of the node that exchange calls, starting with that node's reply to Offer.
func (l *Log) Sync(ctx context.Context, theirs *ringmodv1.ChangeSync, exchange func(*ringmodv1.ChangeSync) (*ringmodv1.ChangeSync, error)) (err error) {
	const maxIdle = 3 // steps without effect, after which the node evidently keeps other entries
	var last [2]uint64
	for idle := 0; idle < maxIdle && theirs != nil; idle++ {
		ours := l.Reply(ctx, theirs)
		if ours.GetDigest() == theirs.GetDigest() {
			break
		}
		if now := [2]uint64{ours.GetDigest(), theirs.GetDigest()}; now != last {
			last, idle = now, 0
		}
		if theirs, err = exchange(ours); err != nil {
			return err
		}
	}
	return nil
}
