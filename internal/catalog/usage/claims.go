package usage

import (
	"bytes"
	"compress/flate"
	"context"
	"encoding/binary"
	"io"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/store/table"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// maxClaimsSize limits decompressed claims: a varint for each partition, and the field's header.
const maxClaimsSize = binary.MaxVarintLen64 * (ring.Partitions + 1)

// compressors holds *flate.Writer values, which take a megabyte each.
var compressors sync.Pool

// packClaims returns the value of RecordUsageRequest.claims. Claims have few distinct values, so
// they compress well.
func packClaims(claims []int64) []byte {
	if claims == nil {
		return nil
	}
	// None of these steps can fail for a valid message, level and buffer.
	data, _ := proto.Marshal(&ringmodv1.DownloadLedger{CompleteSince: claims})
	var packed bytes.Buffer
	w, ok := compressors.Get().(*flate.Writer)
	if !ok {
		w, _ = flate.NewWriter(nil, flate.BestSpeed)
	}
	defer compressors.Put(w)
	w.Reset(&packed)
	_, _ = w.Write(data)
	_ = w.Close()
	return packed.Bytes()
}

// unpackClaims is the inverse of packClaims. Invalid data claims nothing, which can only add a gap.
func unpackClaims(packed []byte) []int64 {
	if len(packed) == 0 {
		return nil
	}
	var l ringmodv1.DownloadLedger
	data, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(packed)), maxClaimsSize))
	if err != nil || proto.Unmarshal(data, &l) != nil {
		return nil
	}
	return l.GetCompleteSince()
}

// PackLedger returns l without its claims, and the claims in compressed form.
func PackLedger(l *ringmodv1.DownloadLedger) (rest *ringmodv1.DownloadLedger, claims []byte) {
	if len(l.GetCompleteSince()) == 0 {
		return l, nil
	}
	return withClaims(l, nil), packClaims(l.GetCompleteSince())
}

// UnpackLedger is the inverse of PackLedger. Without claims, it returns rest unchanged.
func UnpackLedger(rest *ringmodv1.DownloadLedger, claims []byte) *ringmodv1.DownloadLedger {
	if len(claims) == 0 {
		return rest
	}
	return withClaims(rest, unpackClaims(claims))
}

// replicasOf returns the nodes that should store the records of a partition, in all regions.
func replicasOf(t *ring.Table, p int) (ids []string) {
	for _, region := range t.Regions() {
		for _, i := range t.Replicas(region, ring.Partition(p)) {
			ids = append(ids, t.Member(i).ID)
		}
	}
	return ids
}

// isReplica reports whether replicasOf includes the node with the given ID.
func isReplica(view *ring.View, id string, p int) bool {
	i, ok := view.Find(id)
	return ok && slices.Contains(view.Next().Replicas(view.Member(i).Region, ring.Partition(p)), i)
}

// Ledger returns the node's ledger, which the caller must not modify. The node first claims the
// partitions that it has gained, from now on.
func (r *Replicator) Ledger() *ringmodv1.DownloadLedger {
	if view := r.cfg.Cluster.View(); r.claimed.Swap(view) != view {
		r.settleClaims(nil)
	}
	return r.ledger.get()
}

// settleClaims claims the node's own partitions, and gives up the others that are handed over.
// handedOver has the claims that all replicas have received, and may be nil.
func (r *Replicator) settleClaims(handedOver []int64) {
	now := time.Now().UnixMilli()
	_ = r.ledger.update(func(l *ringmodv1.DownloadLedger) { // the next update tries again
		view := r.cfg.Cluster.View()
		for p, claim := range l.GetCompleteSince() {
			if isReplica(view, r.cfg.Self, p) {
				l.CompleteSince[p] = earliest(claim, now)
			} else if handedOver != nil && handedOver[p] == claim {
				l.CompleteSince[p] = noClaim
			}
		}
	})
}

// sendClaims passes claims to the replicas that s has sent all rows to. The claims must have been
// read before the rows. It reports whether no other node has received one of them.
func (r *Replicator) sendClaims(ctx context.Context, s *sender, view *ring.View, claims []int64) (stranded bool) {
	replicas, byNode := make([][]string, len(claims)), make(map[string][]int)
	for p, claim := range claims {
		if claim == noClaim {
			continue
		}
		replicas[p] = slices.DeleteFunc(replicasOf(view.Next(), p), func(id string) bool { return id == r.cfg.Self })
		for _, id := range replicas[p] {
			byNode[id] = append(byNode[id], p)
		}
	}
	var ids []string
	packed, theirs := make(map[string][]byte), make([]int64, len(claims))
	for id, partitions := range byNode {
		if !s.usable(id) {
			continue
		}
		clear(theirs)
		for _, p := range partitions {
			theirs[p] = claims[p]
		}
		ids, packed[id] = append(ids, id), packClaims(theirs)
	}
	received := make(map[string]bool)
	for _, id := range s.each(ctx, ids, func(ctx context.Context, id string) error { return s.call(ctx, id, nil, packed[id]) }) {
		received[id] = true
	}
	handedOver := slices.Clone(claims)
	for p, ids := range replicas {
		want := len(ids)
		missing := len(slices.DeleteFunc(ids, func(id string) bool { return received[id] }))
		if missing > 0 || want == 0 {
			handedOver[p] = noClaim
		}
		stranded = stranded || missing > 0 && missing == want
	}
	r.settleClaims(handedOver)
	return stranded
}

// receive merges another member's ledger. Claims to partitions that belong elsewhere, which a
// sender with an older view can pass, are handed on by sending all rows.
func (r *Replicator) receive(other *ringmodv1.DownloadLedger, damage table.Damage) error {
	if err := r.ledger.mergeIfIntact(other, damage); err != nil {
		return err
	}
	for p, claim := range other.GetCompleteSince() {
		if claim != noClaim && p < ring.Partitions && !isReplica(r.cfg.Cluster.View(), r.cfg.Self, p) {
			r.mu.Lock()
			r.strays = true
			r.mu.Unlock()
			break
		}
	}
	return nil
}

func (r *Replicator) sendAllSoon() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.overflow = true
}
