// Package member maintains cluster membership by gossip and publishes the placement as
// immutable snapshots. Nodes and gateways both use it; see docs/design/placement.md and
// docs/design/lifecycle.md.
//
// A member's entry alone determines placement; memberlist determines whether it is up. A dead
// member keeps its entry for Config.OutAfter. It is then marked Forgotten by a member that saw
// it down for that whole time while at least half of the region's nodes were up.
//
// The local entry travels in memberlist's metadata, and the whole table (a ringmodv1.View) in
// each push/pull. The table rejects entries that fail [ring.Member.Check], entries beyond 4096
// and implausibly high epochs. Tombstones are kept for 24 h, and the entries that they replaced
// are rejected for another 24 h.
//
// The gossip name is "<node id>~<boot id>", with 16 random hex digits per start, because
// memberlist rejects a known name at a new address for a minute. Two processes with the same
// node ID exchange their ages, and the younger one stops with ErrDuplicate. No other remote
// input stops the process. Without a key file, peers are not authenticated.
//
// memberlist does not heal network partitions, so about every 15 s each process rejoins its
// seeds, resolving their names again, and the members that are down but have not left. The last
// known members are saved and serve as seeds after a restart.
//
// [Register] serves the table over gRPC. A [Follower] reads it from there, for gateways that
// must not have the gossip key. Only members that gossip are probed by the others.
package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/ringmod/ringmod/internal/refresh"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	defaultOutAfter = 10 * time.Minute
	discoveryWindow = 5 * time.Second
)

// ErrDuplicate is returned by Run when another process that has run for longer
// uses the same node id.
var ErrDuplicate = errors.New("node id is in use by another process")

// Errors of Forget.
var (
	ErrUp      = errors.New("member is up")
	ErrUnknown = errors.New("no such member")
	ErrSelf    = errors.New("a member cannot forget itself")
)

// Transport carries gossip: Listen opens a real one, membertest simulates.
type Transport interface {
	memberlist.NodeAwareTransport
	// Addr is where the transport listens.
	Addr() netip.AddrPort
}

// Tombstones are what operators have purged; *purge.Set is one.
type Tombstones interface {
	// Changed returns a channel that is closed when there are more.
	Changed() <-chan struct{}
	// News returns what was learnt after a call that has returned seq, all where that is 0.
	News(seq uint64) (all []*ringmodv1.Tombstone, now uint64)
}

// Config describes a member, and where it finds others.
type Config struct {
	// Cluster is the name of the cluster, 1 to 255 bytes: packets with another one
	// are dropped. Required.
	Cluster string
	// Entry is what the member says about itself at start: ID, State, Role, Region
	// and Addr are required of a node, ID, State, Role and Region of a gateway. Weight 0
	// means 1. Boot, Epoch and Spec are filled in. State Joining stands for the one that
	// the node was in, see above.
	Entry ring.Member
	// Version of the program, of which others are told the first 48 bytes.
	Version string
	// Spec is how objects are placed, but for the number of replicas, which the nodes
	// agree on. Required, see ring.DefaultSpec.
	Spec ring.Spec
	// Transport is closed when Run returns. Required.
	Transport Transport
	// Advertise is the IP that others reach the transport at. The zero value means
	// the one that it listens on, which then must be a single one.
	Advertise netip.Addr
	// KeyFile names a file of AES keys for gossip: base64 of 16, 24 or 32 bytes per
	// line, the first one encrypts, all decrypt. It is read again when it changes.
	// Empty: gossip is neither encrypted nor authenticated.
	KeyFile string
	// Seeds are host:port of members to start from. Empty: wait for others.
	Seeds []string
	// Resolver resolves the hosts of seeds; nil means net.DefaultResolver.
	Resolver Resolver
	// State keeps epoch and last known members across restarts; nil keeps nothing,
	// which suits gateways.
	State State
	// OutAfter is how long a member stays in while it is down; 0 means 10 min.
	OutAfter time.Duration
	// Tombstones are sent to all that watch the view; nil means that there are none.
	Tombstones Tombstones
	// Refreshes are sent likewise; nil means that there are none.
	Refreshes *refresh.Orders
	// Private are the patterns (GOPRIVATE) that are sent likewise.
	Private string
	// Archive is sent likewise. It reports whether this member has an archive.
	Archive bool
	// NewView builds views; nil means ring.NewView. A simulation builds once what many
	// processes build alike.
	NewView func(ring.Spec, *ring.Members) (*ring.View, error)
	// Logger takes what an operator should know; nil discards it.
	Logger *slog.Logger
}

// Status is what this process knows about one member.
type Status struct {
	Entry  ring.Member
	Up     bool
	Since  time.Time      // of the last change of Up, or when it was first heard of
	Gossip netip.AddrPort // where it gossips or did last; invalid: never met
	Disk   int            // how full its disk is, in eighths of the limit
	Load   int            // how busy it is, in eighths of its limit on fills
	// Version of its program; "": not told.
	Version string
	RTT     time.Duration // of the last probe by gossip, 0 if there was none
}

// Stats counts since the start.
type Stats struct {
	ViewChanges  uint64 // of the view's digest
	ViewErrors   uint64 // views that could not be built; the one before stayed
	Refused      uint64 // entries and states from others that were refused
	Joins        uint64 // attempts of the rejoin loop
	JoinFailures uint64 // those that failed
	Health       int    // memberlist's health score: 0 is well, more means late
}

// Membership is this process in the cluster. All methods may be called concurrently; those
// that change the own entry work before Run, too.
type Membership struct {
	*table

	cfg       Config
	advertise netip.AddrPort
	keys      *keyring // nil without KeyFile
	rejoin    *rejoiner
	fatal     chan error  // of one error, which ends Run
	announce  work.Signal // metadata has changed
	joined    *work.Latch // another member was met
	stopped   *work.Latch // Run comes to its end
	list      atomic.Pointer[memberlist.Memberlist]
	watchers  watchers
	gateways  gatewayReports
	ports     portMonitor

	writing   sync.Mutex // held to write the own entry
	persister persister

	updating   chanMutex // held to change memberlist's metadata
	leaving    chanMutex // held to leave memberlist, which panics once it is shut down
	listClosed bool      // it is; guarded by leaving
}

// lock is a mutex that may be held while time passes: in a synctest, waiting for
// a sync.Mutex stops the clock.
type chanMutex chan struct{}

func (l chanMutex) lock()   { l <- struct{}{} }
func (l chanMutex) unlock() { <-l }

// New checks cfg and builds the first view, in which this process is alone. It
// reads the key file and nothing else, and sends nothing before Run.
// Its errors are made for the author of the configuration.
func New(cfg Config) (*Membership, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.OutAfter = cmp.Or(cfg.OutAfter, defaultOutAfter)
	if cfg.NewView == nil {
		cfg.NewView = ring.NewView
	}
	cfg.Refreshes = cmp.Or(cfg.Refreshes, refresh.New())
	advertise, err := cfg.complete()
	if err != nil {
		return nil, err
	}
	m := &Membership{
		table: newTable(cfg.Logger, cfg.Entry, cfg.Spec, cfg.Version), cfg: cfg, advertise: advertise,
		fatal: make(chan error, 1), announce: work.NewSignal(), joined: work.NewLatch(), stopped: work.NewLatch(),
		updating: make(chanMutex, 1), leaving: make(chanMutex, 1), persister: persister{state: cfg.State, replicasFlag: cfg.Spec.Replicas, log: cfg.Logger},
	}
	if cfg.KeyFile != "" {
		if m.keys, err = openKeyring(cfg.KeyFile, cfg.Logger); err != nil {
			return nil, err
		}
	}
	m.newView = func() (*ring.View, error) { return cfg.NewView(cfg.Spec, m.clone()) }
	if err := m.build(context.Background()); err != nil {
		return nil, err
	}
	m.rejoin, err = newRejoiner(m)
	return m, err
}

// Joined returns a channel that is closed once another member was met, or when Run has
// begun if there is none to meet: no seeds, and no data of a node that was joining or
// leaving among others.
func (m *Membership) Joined() <-chan struct{} { return m.joined.Opened() }

// Seeks reports whether this process looks for other members that it was told of or has met
// before, and has not had the time to meet them: for 5 s at most its view lacks them.
func (m *Membership) Seeks() bool {
	if len(m.View().Members()) > 1 || time.Since(m.started) >= discoveryWindow {
		return false
	}
	saved := m.persister.saved.Load()
	return len(m.cfg.Seeds) > 0 || saved == nil || len(saved.Seeds) > 0
}

// GossipAddr returns where others reach this member's gossip.
func (m *Membership) GossipAddr() netip.AddrPort { return m.advertise }

// SetState writes the own entry with another state and tells the others. It does
// not wait for them.
func (m *Membership) SetState(ctx context.Context, state ring.State) error {
	m.disableInherit()
	return m.write(ctx, func(e *ring.Member) { e.State = state })
}

// SetReadOnly says whether this member stores anything new. The entry is written
// only if that is news.
func (m *Membership) SetReadOnly(ctx context.Context, readOnly bool) error {
	if m.Entry().ReadOnly == readOnly {
		return nil
	}
	return m.write(ctx, func(e *ring.Member) { e.ReadOnly = readOnly })
}

// Forget takes a member that is down out of the cluster for good, as happens by itself
// after Config.OutAfter where most of its region is reached. Others hear of it within
// seconds. With force it takes out one that seems up, too, which stays out if it does not
// hear of that. It is no harm if the member comes back: it is in again. The error matches
// ErrUp, ErrUnknown or ErrSelf.
func (m *Membership) Forget(ctx context.Context, id string, force bool) error {
	if err := m.forgetByOperator(ctx, id, force); err != nil {
		return fmt.Errorf("forgetting %q: %w", id, err)
	}
	return nil
}

// SetLoad says how full the disk and how busy the member is, each in eighths of
// its limit, 0 to 8. It is a hint and changes no epoch.
func (m *Membership) SetLoad(disk, load int) {
	if m.setLoad(min(max(disk, 0), maxClass), min(max(load, 0), maxClass)) {
		m.announce.Notify()
	}
}

// Snapshot returns the table as others get it, for GetView and WatchView.
func (m *Membership) Snapshot() *ringmodv1.View {
	v := encodeView(m.cfg.Cluster, m.cfg.Spec, m.clone())
	v.ViewDigest = m.View().Digest()
	return v
}

// Merge takes in a table that was fetched over GetView. Entries that are out of
// bounds are left out and counted; a table of another cluster is an error.
func (m *Membership) Merge(v *ringmodv1.View) error { return m.merge(m.cfg.Cluster, v) }

// Stats returns what was counted.
func (m *Membership) Stats() Stats {
	s := m.stats(m.rejoin.joins.Load(), m.rejoin.failures.Load())
	if list := m.list.Load(); list != nil {
		s.Health = list.GetHealthScore()
	}
	return s
}

// ReloadKeys reads the key file again, which happens by itself within 5 s of a
// change. On an error the keys stay as they are.
func (m *Membership) ReloadKeys() error {
	if m.keys == nil {
		return errors.New("no gossip key file is configured")
	}
	return m.keys.reload()
}

// write gives the own entry a new epoch, with whatever change does to it. Epoch and
// state are on disk before the others hear of them.
func (m *Membership) write(ctx context.Context, change func(*ring.Member)) error {
	m.writing.Lock()
	defer m.writing.Unlock()
	before, own := m.Entry(), m.next()
	change(&own)
	if own.Replicas.Generation > 0 {
		spec := m.cfg.Spec
		spec.Replicas = own.Replicas.Count
		own.Spec = spec.Hash()
	}
	m.persister.reserve(ctx, own)
	if err := m.writeOwn(own); err != nil {
		return fmt.Errorf("updating the local member entry: %w", err)
	}
	if own.Replicas != before.Replicas {
		m.logReplicas(ctx, own.Replicas)
	}
	m.announce.Notify()
	return nil
}
