package usage

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/store/table"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	// StateTable stores a node's ledger, and under SinceKey the time at which the inventory first ran.
	StateTable = "inventory"
	// SinceKey is a row of StateTable.
	SinceKey  = "recording-since"
	ledgerKey = "download-ledger"
	damageKey = "download-damage" // the table.Damage that the ledger accounts for

	// Special values of DownloadLedger.complete_since.
	noClaim int64 = 0
	always  int64 = 1
)

// ledger is a member's knowledge of which records may be missing.
//
// An empty table could mean that nobody downloaded anything, or that a disk was lost. A node therefore keeps a
// claim for each of its partitions: the time since which its records are complete. A new or damaged table starts
// its claims at the present, and a replica that has received all of another node's rows inherits that node's
// claims. A query reports a gap if a partition has no claim as old as the cluster's start of recording.
type ledger struct {
	db table.DB // nil on a gateway

	mu      sync.Mutex
	state   *ringmodv1.DownloadLedger // replaced, never modified
	damage  string                    // the value of damageKey
	unsaved bool
}

// open loads a node's ledger. A node without one has every record from now on, and none before,
// unless it was upgraded from a release that kept records but no ledger.
func (l *ledger) open(db table.DB, empty bool) {
	l.db, l.state = db, &ringmodv1.DownloadLedger{}
	values, err := db.Get(StateTable, ledgerKey, SinceKey, damageKey)
	if err == nil && proto.Unmarshal(values[0], l.state) == nil && len(l.state.GetCompleteSince()) == ring.Partitions {
		l.damage = string(values[2])
		return
	}
	start := time.Now()
	since := start.UnixMilli()
	if err == nil && values[0] == nil && start.UnmarshalBinary(values[1]) == nil {
		since, empty = always, false
	}
	l.state = &ringmodv1.DownloadLedger{Origin: start.UnixMilli(), StartedEmpty: empty, CompleteSince: slices.Repeat([]int64{since}, ring.Partitions)}
	l.unsaved = true
	_ = l.update(func(*ringmodv1.DownloadLedger) {}) // the next update tries again
}

func (l *ledger) get() *ringmodv1.DownloadLedger {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.applyDamageLocked()
	return l.state
}

// damageOf returns the last damage that may have cost a node records or its ledger.
func damageOf(db table.DB) table.Damage { return max(db.Damage(Table), db.Damage(StateTable)) }

// applyDamageLocked limits the claims to the present if the node has lost rows. A corrupt key does
// not identify its partition. Other replicas restore the claims together with the rows.
func (l *ledger) applyDamageLocked() {
	if l.db == nil {
		return
	}
	damage := damageOf(l.db).Encode()
	if damage == l.damage {
		return
	}
	next, now := withClaims(l.state, slices.Clone(l.state.GetCompleteSince())), time.Now().UnixMilli()
	next.Origin = min(next.GetOrigin(), now-1) // the ledger itself may have been lost
	for p, claim := range next.GetCompleteSince() {
		if claim != noClaim {
			next.CompleteSince[p] = now
		}
	}
	l.state, l.damage, l.unsaved = next, damage, true
}

// update applies a change, which stays in effect even if it cannot be stored.
func (l *ledger) update(change func(*ringmodv1.DownloadLedger)) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.applyDamageLocked()
	next := withClaims(l.state, slices.Clone(l.state.GetCompleteSince()))
	change(next)
	if !l.unsaved && slices.Equal(next.GetCompleteSince(), l.state.GetCompleteSince()) && proto.Equal(withClaims(next, nil), withClaims(l.state, nil)) {
		return nil
	}
	l.state = next
	if l.db == nil {
		return nil
	}
	data, err := proto.Marshal(next)
	if err == nil {
		err = l.db.Apply(table.Put(StateTable, ledgerKey, data), table.Put(StateTable, damageKey, []byte(l.damage)))
	}
	l.unsaved = err != nil
	return err
}

func (l *ledger) merge(other *ringmodv1.DownloadLedger) error {
	return l.update(func(s *ringmodv1.DownloadLedger) { mergeLedger(s, other) })
}

// mergeIfIntact is like merge, but refuses claims if rows were lost after the known damage. They would vouch for those rows.
func (l *ledger) mergeIfIntact(other *ringmodv1.DownloadLedger, known table.Damage) error {
	var refusal error
	err := l.update(func(s *ringmodv1.DownloadLedger) {
		if len(other.GetCompleteSince()) > 0 && l.damage != known.Encode() {
			refusal = errDamaged
			return
		}
		mergeLedger(s, other)
	})
	return cmp.Or(refusal, err)
}

// withClaims returns the cluster-wide fields of l together with the given claims.
func withClaims(l *ringmodv1.DownloadLedger, claims []int64) *ringmodv1.DownloadLedger {
	return &ringmodv1.DownloadLedger{
		Origin: l.GetOrigin(), StartedEmpty: l.GetStartedEmpty(), Dropped: l.GetDropped(), Accepted: l.GetAccepted(), CompleteSince: claims,
	}
}

// mergeLedger adds other to into. The operation is commutative and idempotent.
func mergeLedger(into, other *ringmodv1.DownloadLedger) {
	if origin := earliest(into.GetOrigin(), other.GetOrigin()); origin != into.GetOrigin() {
		into.Origin, into.StartedEmpty = origin, other.GetStartedEmpty()
	}
	into.Dropped, into.Accepted = max(into.GetDropped(), other.GetDropped()), max(into.GetAccepted(), other.GetAccepted())
	for p := range min(len(into.GetCompleteSince()), len(other.GetCompleteSince())) {
		into.CompleteSince[p] = earliest(into.GetCompleteSince()[p], other.GetCompleteSince()[p])
	}
}

// earliest returns the earlier of two times, of which zero means none.
func earliest(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// Losses returns the gap in the download records that the ledgers of the nodes reveal, if any. A
// ledger is nil if the node did not send one. archived is the time of the oldest archived zip that
// the query covers, in Unix seconds, or zero.
func Losses(ledgers []*ringmodv1.DownloadLedger, archived int64) []*ringmodv1.Gap {
	all := &ringmodv1.DownloadLedger{CompleteSince: make([]int64, ring.Partitions)}
	for _, l := range ledgers {
		mergeLedger(all, l)
	}
	since := all.GetDropped()
	if all.GetStartedEmpty() && archived != 0 && archived < time.UnixMilli(all.GetOrigin()).Unix() {
		since = max(since, all.GetOrigin()) // the zip was served before any node's records began
	}
	// A node that sent no ledger may have any partition.
	if !slices.Contains(ledgers, nil) {
		for _, claim := range all.GetCompleteSince() {
			if claim = cmp.Or(claim, math.MaxInt64); claim > all.GetOrigin() {
				since = max(since, claim)
			}
		}
	}
	now := time.Now()
	if since <= max(all.GetAccepted(), now.Add(-Retention).UnixMilli()) {
		return nil
	}
	return []*ringmodv1.Gap{{
		Reason: ringmodv1.GapReason_GAP_REASON_LOST_DOWNLOADS,
		Detail: "records before " + time.UnixMilli(min(since, now.UnixMilli())).UTC().Format(time.RFC3339) + " are incomplete; to accept the loss, run 'ringmod forget --lost-downloads'",
	}}
}
