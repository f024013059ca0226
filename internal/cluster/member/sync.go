package member

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	syncMinInterval    = time.Second // minimum time between fetches from one member
	syncMaxInterval    = time.Minute // backoff limit while the member keeps reporting the same digest
	syncTimeout        = 5 * time.Second
	maxConcurrentSyncs = 8
	// syncsPerSecond limits the fetches from all members. While many nodes join, each has another
	// table, and fetching all of them would cost each node the square of the cluster's size.
	syncsPerSecond = 2
	// maxSyncsPerDigest limits concurrent fetches of the same table. The second covers a frozen member.
	maxSyncsPerDigest = 2
)

// Table is the member table that a Syncer updates. *Membership and *Follower implement it.
type Table interface {
	View() *ring.View
	// Merge merges another member's table.
	Merge(v *ringmodv1.View) error
}

// Syncer fetches the tables of members whose responses show a different view that is not older than
// the local one. This is faster than waiting for gossip.
type Syncer struct {
	table Table
	conn  func(id string) (grpc.ClientConnInterface, error)
	log   *slog.Logger
	limit work.LogLimiter
	wake  work.Signal
	rate  *rate.Limiter

	mu    sync.Mutex // guards the fields below
	peers map[string]*syncPeer
	busy  int // number of fetches in progress
}

type syncPeer struct {
	digest  uint64
	seq     uint64
	wanted  bool // a fetch is pending
	busy    bool // a fetch is in progress
	fetches int  // fetches since digest last changed; determines the backoff
	due     time.Time
}

// NewSyncer returns a Syncer that updates table and uses conn to connect to members.
func NewSyncer(table Table, conn func(id string) (grpc.ClientConnInterface, error), log *slog.Logger) *Syncer {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	return &Syncer{
		table: table, conn: conn, log: log, wake: work.NewSignal(),
		rate: rate.NewLimiter(syncsPerSecond, maxConcurrentSyncs), peers: make(map[string]*syncPeer),
	}
}

// Observe schedules a fetch of a member's table if its view differs from the local one and is not
// older. It does not block.
func (s *Syncer) Observe(id string, digest, seq uint64) {
	if own := s.table.View(); seq == 0 || digest == own.Digest() || seq < own.Seq() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.peers[id]
	if o == nil {
		if len(s.peers) >= maxEntries {
			return
		}
		o = &syncPeer{}
		s.peers[id] = o
	}
	if o.digest != digest {
		*o = syncPeer{digest: digest, busy: o.busy, due: o.due}
	}
	o.seq = seq
	if !o.wanted {
		o.wanted = true
		s.wake.Notify()
	}
}

// Run performs the scheduled fetches until ctx is done.
func (s *Syncer) Run(ctx context.Context) error {
	var fetches sync.WaitGroup
	defer fetches.Wait()
	for ctx.Err() == nil {
		ids, wait := s.next()
		for _, id := range ids {
			fetches.Go(func() {
				s.fetch(ctx, id)
				s.mu.Lock()
				defer s.mu.Unlock()
				s.peers[id].busy = false
				s.busy--
				s.wake.Notify()
			})
		}
		work.AwaitFor(ctx, s.wake, wait)
	}
	return nil
}

// next returns the members whose tables are to be fetched now, and marks them as busy. It also
// returns the time until the next fetch is due.
func (s *Syncer) next() (ids []string, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fetching := make(map[uint64]int) // by digest
	for _, o := range s.peers {
		if o.busy {
			fetching[o.digest]++
		}
	}
	due, wait := s.due()
	for _, id := range due {
		o := s.peers[id]
		if s.busy == maxConcurrentSyncs || fetching[o.digest] >= maxSyncsPerDigest {
			continue
		}
		if !s.rate.Allow() {
			return ids, min(wait, time.Second/syncsPerSecond)
		}
		s.busy++
		fetching[o.digest]++
		o.busy, o.wanted = true, false
		o.due = time.Now().Add(work.Backoff{Min: 2 * syncMinInterval, Max: syncMaxInterval}.Delay(o.fetches))
		o.fetches++
		ids = append(ids, id)
	}
	return ids, wait
}

// due returns the members whose tables are wanted and not subject to a backoff, newest table first,
// and the time until the next backoff ends. It drops obsolete fetches. s.mu must be held.
func (s *Syncer) due() (ids []string, wait time.Duration) {
	own, wait := s.table.View(), syncMaxInterval
	for id, o := range s.peers {
		remaining := time.Until(o.due)
		switch {
		case o.busy:
		case o.wanted && (o.digest == own.Digest() || o.seq < own.Seq()): // another fetch or gossip came first
			o.wanted = false
		case !o.wanted && remaining <= -syncMaxInterval:
			delete(s.peers, id)
		case o.wanted && remaining > 0:
			wait = min(wait, remaining)
		case o.wanted:
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b string) int { return cmp.Compare(s.peers[b].seq, s.peers[a].seq) })
	return ids, wait
}

func (s *Syncer) fetch(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	var resp *ringmodv1.GetViewResponse
	conn, err := s.conn(id)
	if err == nil {
		own := s.table.View()
		resp, err = ringmodv1.NewClusterServiceClient(conn).GetView(ctx, &ringmodv1.GetViewRequest{ViewDigest: own.Digest(), ViewSeq: own.Seq()})
	}
	if err != nil || resp.GetView() == nil {
		s.log.DebugContext(ctx, "no view fetched from member", "member", id, "err", err)
		return
	}
	if err := s.table.Merge(resp.GetView()); err != nil {
		if _, ok := s.limit.Allow(err.Error(), logBurst, logRepeatInterval); ok {
			s.log.WarnContext(ctx, msgRejectedTable, "member", id, "err", err)
		}
		return
	}
	s.cancelFetches(resp.GetView().GetViewDigest())
}

// cancelFetches drops the pending fetches of a table that has been merged. The local view may not show
// the merge yet, because it is rebuilt at a limited rate.
func (s *Syncer) cancelFetches(digest uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.peers {
		o.wanted = o.wanted && o.digest != digest
	}
}
