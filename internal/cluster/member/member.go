// Package member maintains cluster membership by gossip and publishes the placement as immutable
// snapshots. Nodes and gateways both use it.
//
// It also decides whether a new node may start a cluster, tracks the seeds that have not responded, spreads
// the setting of 'ringmod replicas', and probes for closed gossip ports and dropped large packets. Package
// ring computes the placement, package lifecycle decides when a node becomes active or leaves, and package daemon
// can veto the automatic removal of a node.
//
// A member's entry alone determines placement; memberlist determines whether the member is up. A
// restart therefore moves no data. A dead member keeps its entry for Config.OutAfter. It is then marked
// Forgotten by a member that saw it down for that whole time while at least half of the region's nodes were up.
//
// Gossip takes time, so calls that read or replicate objects carry the digest and sequence number of the
// caller's view. A member that may be behind fetches the other's table; see [Syncer].
//
// The local entry travels in memberlist's metadata, and the whole table (a ringmodv1.View) in each
// push/pull. The table holds up to 4096 entries, and rejects those that fail [ring.Member.Check] or
// have implausibly high epochs. Left and Forgotten entries are kept for 24 h, and the entries that
// they replaced are rejected afterwards.
//
// The gossip name is "<node id>~<boot id>", with 16 random hex digits per start, because memberlist
// rejects a known name at a new address for a minute. Two processes with the same node ID exchange
// how long they have used it at their present addresses, including the time before a restart, and the
// newer one stops with ErrDuplicate. No other remote input stops the process. Without a key file,
// peers are not authenticated.
//
// memberlist does not heal network partitions, so about every 15 s each process tries to rejoin its
// seeds (whose names it resolves again) and any members that are down but have not left. A node saves
// the other nodes' entries. After a restart, they count as down until it finds them.
//
// [Register] serves the table over gRPC. A [Follower] reads it from there, for gateways that must
// not have the gossip key. Only members that gossip are probed by the others.
//
// A node that was forgotten during a network partition becomes active as soon as it reconnects. If it had to join
// again, two halves of a cluster that had forgotten each other could be left without an active node.
//
// A new node that finds no cluster starts one if it has no seeds, or if both of these hold (admission.go):
//
//   - Its seeds include the node itself or another running node that has never been in a cluster, or are all running gateways.
//   - The nodes that have never been in a cluster outnumber the seeds that may belong to an existing one, which are those
//     that reject the node, time out or have not been tried yet. A seed is ignored if it refuses the connection or its name
//     does not resolve. A node that is its own first seed also ignores timeouts.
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

	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	defaultOutAfter = 10 * time.Minute
	discoveryWindow = 5 * time.Second
)

// ErrDuplicate is returned by Run if this process must yield its node ID to another process.
var ErrDuplicate = errors.New("node id is in use by another process")

// Errors returned by Forget.
var (
	ErrUp      = errors.New("member is up")
	ErrUnknown = errors.New("no such member")
	ErrSelf    = errors.New("a member cannot forget itself")
)

// Transport carries gossip. Listen opens a real one, and package membertest simulates one.
type Transport interface {
	memberlist.NodeAwareTransport
	// Addr returns the listening address.
	Addr() netip.AddrPort
}

// Tombstones is the source of purge records. *purge.Set implements it.
type Tombstones interface {
	// Changed returns a channel that is closed when tombstones are added.
	Changed() <-chan struct{}
	// News returns the tombstones added since the call that returned seq, or all of them if seq is
	// 0, and the seq for the next call.
	News(seq uint64) (all []*ringmodv1.Tombstone, now uint64)
}

// Config configures a Membership.
type Config struct {
	// Cluster is the required cluster name, 1 to 255 bytes. Packets with another name are dropped.
	Cluster string
	// Entry is the initial local entry. ID, State, Role and Region are required, and a node also
	// needs Addr. A zero Weight means 1. New sets Boot, Epoch and Spec.
	//
	// If Entry.State is Joining, a node resumes the state of its previous run, from Config.State or
	// from other members. A new node without Seeds starts as Active.
	Entry ring.Member
	// Version is the binary's version. Its first 48 bytes are sent to other members.
	Version string
	// Spec holds the placement parameters and is required; see ring.DefaultSpec. Spec.Replicas is
	// only this node's vote for the replication factor (see ring.Spec.Agree).
	Spec ring.Spec
	// Transport is closed when Run returns. Required.
	Transport Transport
	// Advertise is the IP address at which other members reach Transport. If zero, the listening
	// address is used, which must not be a wildcard.
	Advertise netip.Addr
	// KeyFile is the path of a file with the AES keys for gossip, one per line, each 16, 24 or 32
	// bytes in base64. The first key encrypts, and all of them decrypt. The file is reloaded when
	// it changes. If empty, gossip is neither encrypted nor authenticated.
	KeyFile string
	// Keys, if set, supplies the keys in place of KeyFile. It is called every 5 s.
	Keys func() ([][]byte, error)
	// Seeds are the gossip addresses (host:port) to join. If empty, others must join this process.
	Seeds []string
	// Resolver resolves the host names in Seeds. If nil, net.DefaultResolver is used.
	Resolver Resolver
	// State persists the membership state across restarts. If nil, as for gateways, none is saved.
	State State
	// OutAfter is how long a member may be down before it is Forgotten. The default is 10 min.
	OutAfter time.Duration
	// MayForget, if set, must approve before a node is Forgotten after OutAfter. It is called again
	// periodically while the node is down.
	MayForget func(ctx context.Context, node ring.Member) bool
	// Tombstones, if set, are sent to all WatchView clients.
	Tombstones Tombstones
	// Refreshes, if set, holds the refresh orders that are sent to all WatchView clients.
	Refreshes *refresh.Orders
	// Private holds the private module patterns (GOPRIVATE) that are sent to all WatchView clients.
	Private string
	// Learned, if set, returns what this node knows of the other nodes' private patterns, for WatchView clients.
	Learned func() LearnedPatterns
	// Archive reports to WatchView clients whether this member has an archive.
	Archive bool
	// NewView builds views. If nil, ring.NewView is used. The simulator sets it to share views.
	NewView func(ring.Spec, *ring.Members) (*ring.View, error)
	Logger  *slog.Logger
}

// LearnedPatterns is what a node knows of its cluster's private module patterns.
type LearnedPatterns struct {
	All        string // the patterns of all nodes
	Restored   string // those that are known only from a backup
	Uninformed bool   // the node has no stored patterns, and has not received any yet
	Incomplete bool   // the node has not reached all its seeds
}

// Status is a member's entry together with its locally observed condition.
type Status struct {
	Entry  ring.Member
	Up     bool
	Since  time.Time      // when Up last changed, or when the member was first seen
	Gossip netip.AddrPort // last known gossip address; invalid if never seen
	Disk   int            // disk usage, in eighths of the limit
	Load   int            // from 0 to 8, as advertised with SetLoad, which ringmod itself does not call
	// Version is the version of the member's binary, or "" if unknown.
	Version string
	RTT     time.Duration // smoothed round-trip time of gossip probes; 0 if never probed
}

// Stats holds counters since the start of the process, and the current health score.
type Stats struct {
	ViewChanges  uint64 // changes of the view's digest
	ViewErrors   uint64 // failures to build a view; the previous view stayed in use
	Refused      uint64 // entries, tables and messages from other members that were rejected
	Joins        uint64 // attempts to join a seed or a member that is down
	JoinFailures uint64 // failed join attempts
	Health       int    // memberlist's health score; 0 is healthy, higher means missed probe deadlines
}

// Membership is this process's participation in the cluster. It is safe for concurrent use. Methods
// that change the local entry may also be called before Run.
type Membership struct {
	*table

	cfg       Config
	advertise netip.AddrPort
	keys      *keyring // nil if gossip is not encrypted
	rejoin    *rejoiner
	fatal     chan error  // capacity 1; an error sent on it makes Run return
	announce  work.Signal // notified when the metadata has changed and must be broadcast
	joined    *work.Latch // see Joined
	stopped   *work.Latch // opened when Run begins to shut down
	list      atomic.Pointer[memberlist.Memberlist]
	watchers  watchers
	gateways  gatewayReports
	ports     portMonitor

	writing   sync.Mutex // serializes writes of the local entry
	persister persister

	updating   chanMutex // serializes updates of memberlist's metadata
	leaving    chanMutex // serializes memberlist's Leave and Shutdown; Leave panics after Shutdown
	listClosed bool      // memberlist has been shut down; guarded by the leaving mutex
}

// chanMutex is a mutex that may be held while sleeping. Under testing/synctest, a goroutine that
// waits for a sync.Mutex would keep the clock from advancing.
type chanMutex chan struct{}

func (l chanMutex) lock()   { l <- struct{}{} }
func (l chanMutex) unlock() { <-l }

// New validates cfg and builds the initial view from the local entry alone. Its only I/O is reading
// the key file; nothing is sent before Run. Errors are worded for the operator.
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
	if m.keys, err = openKeyring(cfg); err != nil {
		return nil, err
	}
	m.newView = func() (*ring.View, error) { return cfg.NewView(cfg.Spec, m.clone()) }
	if err := m.build(context.Background()); err != nil {
		return nil, err
	}
	m.rejoin, err = newRejoiner(m)
	return m, err
}

// Joined returns a channel that is closed once the first table from another member has been merged.
// If Config.Seeds is empty, it is closed as soon as Run starts, unless the node resumes a join or
// drain and has saved addresses of other members.
func (m *Membership) Joined() <-chan struct{} { return m.joined.Opened() }

// Seeks reports whether this process is still discovering its cluster: it started less than 5 s
// ago, has not met another node, and it has seeds or may have saved member addresses.
func (m *Membership) Seeks() bool {
	if time.Since(m.started) >= discoveryWindow || len(m.View().Members()) > 1 && m.hasMerged() {
		return false
	}
	saved := m.persister.saved.Load()
	return len(m.cfg.Seeds) > 0 || saved == nil || len(saved.Seeds) > 0
}

// GossipAddr returns the advertised gossip address.
func (m *Membership) GossipAddr() netip.AddrPort { return m.advertise }

// SetState changes the local entry's state and announces it, without waiting for other members.
func (m *Membership) SetState(ctx context.Context, state ring.State) error {
	m.disableInherit()
	if state == ring.Active && m.Entry().State == ring.Joining && !m.knowsActiveNode() {
		m.updateFounding(func(f *founding) { f.Founder = true })
		m.saveHistory(ctx)
	}
	return m.write(ctx, func(e *ring.Member) { e.State = state })
}

// SetReadOnly sets whether this member has stopped storing new objects.
func (m *Membership) SetReadOnly(ctx context.Context, readOnly bool) error {
	if m.Entry().ReadOnly == readOnly {
		return nil
	}
	return m.write(ctx, func(e *ring.Member) { e.ReadOnly = readOnly })
}

// Forget marks a member as Forgotten without waiting for Config.OutAfter. The member must be down
// unless force is set. The change reaches the others within seconds. A forgotten member rejoins if
// it is still running or is restarted. The error matches ErrUp, ErrUnknown or ErrSelf.
func (m *Membership) Forget(ctx context.Context, id string, force bool) error {
	if err := m.forgetByOperator(ctx, id, force); err != nil {
		return fmt.Errorf("forgetting %q: %w", id, err)
	}
	return nil
}

// SetLoad advertises the member's disk usage and load, each in eighths of its limit (0 to 8). They
// are only hints and do not change the epoch.
func (m *Membership) SetLoad(disk, load int) {
	if m.setLoad(min(max(disk, 0), maxClass), min(max(load, 0), maxClass)) {
		m.announce.Notify()
	}
}

// Snapshot returns the member table in its wire format.
func (m *Membership) Snapshot() *ringmodv1.View {
	v := encodeView(m.cfg.Cluster, m.cfg.Spec, m.clone())
	v.ViewDigest = m.View().Digest()
	return v
}

// Merge merges a table that was fetched with GetView. Invalid entries are skipped and counted. It
// returns an error if the table belongs to another cluster.
func (m *Membership) Merge(v *ringmodv1.View) error { return m.merge(m.cfg.Cluster, v) }

// Stats returns the current counters.
func (m *Membership) Stats() Stats {
	s := m.stats(m.rejoin.joins.Load(), m.rejoin.failures.Load())
	if list := m.list.Load(); list != nil {
		s.Health = list.GetHealthScore()
	}
	return s
}

// ReloadKeys reloads the gossip keys, as Run does every 5 s. An invalid file changes nothing.
func (m *Membership) ReloadKeys() error {
	if m.keys == nil {
		return errors.New("no gossip key file is configured")
	}
	return m.keys.reload()
}

// write applies change to the local entry with a new epoch, then saves and announces the entry.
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
