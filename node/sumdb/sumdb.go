// Package sumdb implements a verifying, caching client for a Go checksum database
// (https://go.dev/design/25530-sumdb).
//
// Fills use it to get the hashes that the database recorded for a module version. Clients receive
// the database's responses byte for byte, and their go command verifies them again. Nothing from
// the network is stored or served until it is verified: a tree head by its signature and its
// consistency with the previous head, a record or hash tile by its inclusion in the tree, and a
// data tile record by record.
//
// The tree head only advances. When it does, each partial tile of the old tree is refetched at its
// new width. As a result, lookups that succeeded once can be replayed to a go command in any order,
// with all the tiles needed to verify them, without using the network.
//
// Stored data is still served when the network is down. Corrupt stored data is treated as missing.
// An inconsistent response (a fork, a bad signature, or a record that is not in the tree) is logged
// and returned as cache.Mismatch. An outdated tree head is ignored without an error. Neither
// changes the stored state, and Trouble reports both.
//
// Unlike golang.org/x/mod/sumdb.Client, a DB does not cache errors, preserves their identity and
// supports cancellation. The caller must avoid looking up private modules.
package sumdb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/singleflight"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/internal/gate"
)

const (
	workTimeout        = 2 * time.Minute  // for work that callers share, whoever leaves; a lookup of a new version takes 40 s
	maxWork            = 4096             // names that are worked on at once
	busyRetryAfter     = 5 * time.Second  // after which it makes sense to ask a busy one again
	recheckTimeout     = 2 * time.Second  // for checking anew what is stored already
	recheckBackoff     = 30 * time.Second // after that check could not reach the database
	latestMaxAge       = time.Minute      // of the head, when asked for the latest
	minRefreshInterval = time.Second      // between two requests for the head
	tileCacheSize      = 1024             // in memory, of at most 8 KiB
	pendingCacheSize   = 256              // in memory, of at most 8 KiB
	verifiedCacheSize  = 8192             // names of records, in memory
	headCacheSize      = 256              // signed tree heads, in memory
)

// Remote reaches the database, through an upstream proxy or directly.
type Remote interface {
	// Fetch returns the body of t, one of the sumdb kinds. It bounds size and
	// time. Errors are *cache.Error.
	Fetch(ctx context.Context, t target.Target) ([]byte, error)
}

// Storage keeps verified bodies by the name of their target, for example
// "sumdb/sum.golang.org/tile/8/0/001". The same name is only ever written with
// other bytes when what was read under it had proven damaged, or when a record
// came on two ways at the same time, with different heads behind it.
type Storage interface {
	// ReadFile returns what was written; absence matches fs.ErrNotExist.
	ReadFile(ctx context.Context, name string) ([]byte, error)
	// WriteFile keeps data, atomically.
	WriteFile(ctx context.Context, name string, data []byte) error
}

// Heads keeps the latest signed tree head of each database across restarts.
type Heads interface {
	// Head returns the head of db; absence is no bytes or matches fs.ErrNotExist.
	Head(db string) ([]byte, error)
	SetHead(db string, msg []byte) error
}

// Config is what a DB is made of.
type Config struct {
	Spec    Spec    // which database; needed
	Remote  Remote  // needed
	Members Remote  // asked for lookups first, see DB.Lookup; nil = none
	Storage Storage // needed
	Heads   Heads   // needed
	// Refused is called for each answer that was refused, with why: Forked, Altered or
	// Older; nil = none. It must not block.
	Refused func(why string)
	// Advanced is called with the size of each new verified tree head; nil = none. It must not block.
	Advanced func(size int64)
	// Brought reports whether Remote answers a call from files that an operator brought along; nil = never.
	// Other calls share no work with these, and their faults are not those of the database.
	Brought func(ctx context.Context) bool
	Logger  *slog.Logger // nil discards
}

// DB is a client of one checksum database. All methods may be called
// concurrently. Slices that they return are shared: callers do not change them.
//
// Concurrent calls for one name share the work, which goes on when the first of them is cancelled.
type DB struct {
	cfg       Config
	name      string
	verifiers note.Verifiers
	log       *slog.Logger

	flights     singleflight.Group
	inFlight    atomic.Int64                   // names that callers asked for and that are worked on
	tiles       *lru.Cache[tilePos, []byte]    // verified or stored hash tiles, the widest known
	pending     *lru.Cache[tlog.Tile, []byte]  // fetched hash tiles whose proof is under way
	verified    *lru.Cache[string, struct{}]   // records that are proven to fit the head
	edges       *lru.Cache[int64, struct{}]    // tree sizes whose right edge is stored
	signedHeads *lru.Cache[string, *head]      // heads whose signature was checked, by message
	consistent  *lru.Cache[treePair, struct{}] // proven steps on the timeline

	probe  work.Signal          // a lookup has failed
	head   atomic.Pointer[head] // nil until loaded
	headMu sync.Mutex           // held to load or replace head
	joint  gate.SharedWork      // whether a client waits for what is shared

	mu           sync.Mutex // guards what follows: when the database was asked for what
	lastRefresh  time.Time  // last request for the head
	refreshed    time.Time  // last one that succeeded
	refreshErr   error      // outcome of the last one
	reach        reachability
	recheckAfter time.Time // no check of stored records before
	lastMismatch Trouble   // the last contradiction
	olderSince   time.Time // it answers with older heads since; zero: it does not
	olderN       int64     // records of the last one
}

// New returns a client of the database that cfg.Spec names. It reads nothing yet.
func New(cfg Config) (*DB, error) {
	if cfg.Spec.Off() {
		return nil, errors.New("no checksum database is configured")
	}
	verifier, err := note.NewVerifier(cfg.Spec.Key)
	if err != nil {
		return nil, fmt.Errorf("checksum database %s: invalid key: %w", cfg.Spec.Name, err)
	}
	if verifier.Name() != cfg.Spec.Name {
		return nil, fmt.Errorf("checksum database %s: the key belongs to %s", cfg.Spec.Name, verifier.Name())
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Refused == nil {
		cfg.Refused = func(string) {}
	}
	if cfg.Brought == nil {
		cfg.Brought = func(context.Context) bool { return false }
	}
	return &DB{
		cfg:         cfg,
		name:        cfg.Spec.Name,
		verifiers:   note.VerifierList(verifier),
		log:         cfg.Logger.With("sumdb", cfg.Spec.Name),
		probe:       work.NewSignal(),
		tiles:       newLRU[tilePos, []byte](tileCacheSize),
		pending:     newLRU[tlog.Tile, []byte](pendingCacheSize),
		verified:    newLRU[string, struct{}](verifiedCacheSize),
		edges:       newLRU[int64, struct{}](verifiedCacheSize),
		signedHeads: newLRU[string, *head](headCacheSize),
		consistent:  newLRU[treePair, struct{}](headCacheSize),
	}, nil
}

func newLRU[K comparable, V any](size int) *lru.Cache[K, V] {
	c, err := lru.New[K, V](size)
	if err != nil {
		panic(err) // no size is 0
	}
	return c
}

// Name returns the database's name, as in sumdb/<name>/supported.
func (d *DB) Name() string { return d.name }

// Key returns the verifier key that the database is checked by.
func (d *DB) Key() string { return d.cfg.Spec.Key }

// shared does work once for all callers with the same key, which is what stands
// behind the database's name, perhaps with a word in front. The work does not end
// with the caller that began it, only after workTimeout.
func (d *DB) shared(ctx context.Context, key string, do func(context.Context) ([]byte, error)) ([]byte, error) {
	if d.cfg.Brought(ctx) {
		key = "brought " + key
	}
	ctx, leave := d.joint.Join(ctx, key)
	defer leave()
	done := d.flights.DoChan(key, func() (_ any, err error) {
		ctx, leave := d.joint.Join(ctx, key) // also when no caller is left
		defer leave()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), workTimeout)
		defer cancel()
		defer work.Recover(ctx, d.log, "asking "+d.name, &err, "work", key) // singleflight would end the process
		data, err := do(ctx)
		if _, known := errors.AsType[*cache.Error](err); err != nil && !known && ctx.Err() != nil {
			err = &cache.Error{Reason: cache.Slow, Source: d.name, Text: "no response within " + workTimeout.String(), Err: err}
		}
		if cache.ReasonOf(err) == cache.Mismatch && !d.cfg.Brought(ctx) {
			d.recordMismatch(ctx, key, err)
		}
		return data, err
	})
	select {
	case result := <-done:
		data, _ := result.Val.([]byte)
		return data, result.Err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// admit is shared for the names that callers choose. Their work outlives them, so
// a flood of made-up names must meet a bound.
func (d *DB) sharedLimited(ctx context.Context, key string, do func(context.Context) ([]byte, error)) ([]byte, error) {
	return d.shared(ctx, key, func(ctx context.Context) ([]byte, error) {
		defer d.inFlight.Add(-1)
		if d.inFlight.Add(1) > maxWork {
			return nil, &cache.Error{Reason: cache.Busy, Text: "too many queued requests to " + d.name, RetryAfter: busyRetryAfter}
		}
		return do(ctx)
	})
}

// fetch asks for what stands behind the database's name in a target.
func (d *DB) fetch(ctx context.Context, r Remote, rest string) ([]byte, error) {
	t, err := target.ForSumdb(d.name, rest)
	if err != nil {
		return nil, &cache.Error{Reason: cache.Malformed, Text: err.Error(), Err: err}
	}
	return r.Fetch(ctx, t)
}

// file returns the name in storage of what stands behind the database's name.
func (d *DB) file(rest string) string { return "sumdb/" + d.name + "/" + rest }

// load returns a stored body, nil when there is none.
func (d *DB) load(ctx context.Context, rest string) []byte {
	data, err := d.cfg.Storage.ReadFile(ctx, d.file(rest))
	if err == nil {
		return data
	}
	if !errors.Is(err, fs.ErrNotExist) && ctx.Err() == nil {
		d.log.WarnContext(ctx, "failed to read checksum database file", "key", d.file(rest), "err", err)
	}
	return nil
}

// save stores a verified body. Without it the answer is still right, so a
// failure is only logged. The same body is written once at a time.
func (d *DB) save(ctx context.Context, rest string, data []byte) {
	_, err, _ := d.flights.Do("save "+rest, func() (any, error) {
		return nil, d.cfg.Storage.WriteFile(ctx, d.file(rest), data)
	})
	if err != nil {
		d.log.WarnContext(ctx, "failed to store checksum database file", "key", d.file(rest), "err", err)
	}
}

// broken is an answer that cannot be read.
func (d *DB) broken(format string, args ...any) error {
	return &cache.Error{Reason: cache.Broken, Source: d.name, Text: fmt.Sprintf(format, args...)}
}

// mismatch is an answer that contradicts what the database committed to.
func (d *DB) mismatch(text string, err error) error {
	return &cache.Error{Reason: cache.Mismatch, Source: d.name, Text: text, Err: err}
}
