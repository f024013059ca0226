// Package sumdb implements a verifying, caching client for a Go checksum database
// (https://go.dev/design/25530-sumdb).
//
// Fills use it to get the hashes that the database recorded for a module version. Clients receive
// the database's responses byte for byte, and their go command verifies them again. Except in
// DB.Relay, nothing from the network is stored or served until it is verified: a tree head by its
// signature and its consistency with the previous head, a record or hash tile by its inclusion in
// the tree, and a data tile record by record.
//
// The tree head only advances. When it does, each partial tile of the old tree is refetched at its
// new width. As a result, lookups that succeeded once can be replayed to a go command in any order,
// with all the tiles needed to verify them, without using the network.
//
// Stored data is still served when the network is down. Corrupt stored data is treated as missing.
// An inconsistent response (a fork, a bad signature, or a record that is not in the tree) is logged
// and returned as cacheapi.Mismatch. An outdated tree head is ignored without an error. Neither is
// stored, and DB.State reports both.
//
// Unlike golang.org/x/mod/sumdb.Client, a DB does not cache failed lookups, preserves the identity
// of errors and supports cancellation. The caller must avoid looking up private modules.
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

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/singleflight"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/gate"
	"github.com/ringmod/ringmod/internal/work/lru"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

const (
	workTimeout        = 2 * time.Minute  // limits a coalesced operation, apart from its time in queues; a lookup of a new version can take 40 s
	maxWork            = 16384            // maximum number of unfinished lookups and tile proofs; each queued fill can have two
	busyRetryAfter     = 5 * time.Second  // suggested to callers when maxWork is exceeded
	recheckTimeout     = 2 * time.Second  // timeout for verifying a stored record again
	recheckBackoff     = 30 * time.Second // how long to stop reverifying stored records after one attempt could not finish
	latestMaxAge       = time.Minute      // age at which Latest and Size refresh the head
	minRefreshInterval = time.Second      // minimum time between requests for the head
	tileCacheSize      = 1024             // maximum entries in DB.tiles, of up to 8 KiB each
	pendingCacheSize   = 256              // maximum entries in DB.pending, of up to 8 KiB each
	verifiedCacheSize  = 8192             // maximum entries in DB.verified and in DB.edges
	headCacheSize      = 256              // maximum entries in DB.signedHeads and in DB.consistent
)

// FetchFunc returns the body of t, which is a checksum database target. It must limit the size and
// duration of the response. Errors are of type *cacheapi.Error.
type FetchFunc func(ctx context.Context, t target.Target, o cacheapi.Options) ([]byte, error)

// Files stores verified responses under their target names, such as
// "sumdb/sum.golang.org/tile/8/0/001". A file is overwritten with different content only if it was
// corrupt, or if two concurrent lookups returned the same record with different tree heads.
type Files interface {
	// ReadFile returns a stored file, or an error that matches fs.ErrNotExist.
	ReadFile(ctx context.Context, name string) ([]byte, error)
	// WriteFile stores data atomically. For an import, the file is durable when the call returns.
	WriteFile(ctx context.Context, name string, data []byte, o cacheapi.Options) error
}

// Heads persists the latest signed tree head of each database.
type Heads interface {
	// Head returns the head of db. If there is none, it returns no data or fs.ErrNotExist.
	Head(db string) ([]byte, error)
	SetHead(db string, msg []byte) error
}

// Config configures a DB.
type Config struct {
	Spec             Spec      // required
	Fetch            FetchFunc // required; fetches from the database, through an upstream proxy or directly
	FetchFromMembers FetchFunc // optional; other cluster members, which DB.Lookup tries first
	// HeadFromMembers optionally returns the newest signed tree head of the other nodes, or nil. An offline node uses it.
	HeadFromMembers func(ctx context.Context) []byte
	Files           Files // required
	Heads           Heads // required
	// Refused, if set, is called with the reason (Forked, Altered or Older) when a response fails
	// verification or has an outdated head. It must not block.
	Refused func(why string)
	// Advanced, if set, is called with the size of each new verified tree head. It must not block.
	Advanced func(size int64)
	Logger   *slog.Logger // optional
}

// DB is a client of one checksum database. It is safe for concurrent use. Returned slices are
// shared and must not be modified. Except in Relay, identical concurrent calls share one operation,
// which continues even if the first caller is canceled.
type DB struct {
	cfg       Config
	name      string
	verifiers note.Verifiers
	log       *slog.Logger

	saves       singleflight.Group
	backlog     gate.Backlog                  // of the operations of sharedLimited
	tiles       lru.Cache[tilePos, []byte]    // verified or stored hash tiles; holds only one width of each tile
	pending     lru.Cache[tlog.Tile, []byte]  // fetched hash tiles whose proof is in progress
	verified    lru.Cache[string, struct{}]   // records verified against the head
	edges       lru.Cache[int64, struct{}]    // tree sizes whose partial tiles keepEdge has stored
	signedHeads lru.Cache[string, *head]      // heads with a verified signature, keyed by the signed note
	consistent  lru.Cache[treePair, struct{}] // pairs of trees that are proven consistent

	probe  work.Signal          // wakes Run after a failed lookup
	head   atomic.Pointer[head] // nil until loaded
	headMu sync.Mutex           // held while the head field is loaded from storage or replaced
	joint  gate.SharedWork      // see shared

	mu           sync.Mutex // guards the fields below
	lastRefresh  time.Time  // time of the last request for the head
	lastAdopted  time.Time  // time of the last call of Config.HeadFromMembers
	refreshed    time.Time  // time of the last successful request for the head
	refreshErr   error      // result of the last request for the head
	reach        reachability
	recheckAfter time.Time // stored records are not reverified before this time; see recheckBackoff
	lastMismatch Trouble
	olderSince   time.Time // when the database started returning outdated heads; zero if its last head was current
	olderN       int64     // tree size of the most recently received head; reported if that head is outdated
}

// New returns a client of the database in cfg.Spec. It does no I/O.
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
	return &DB{
		cfg:         cfg,
		name:        cfg.Spec.Name,
		verifiers:   note.VerifierList(verifier),
		log:         cfg.Logger.With("sumdb", cfg.Spec.Name),
		backlog:     gate.Backlog{Limit: maxWork, Refusal: &cacheapi.Error{Reason: cacheapi.Busy, Text: "too many queued requests to " + cfg.Spec.Name, RetryAfter: busyRetryAfter}},
		probe:       work.NewSignal(),
		tiles:       lru.New[tilePos, []byte](tileCacheSize),
		pending:     lru.New[tlog.Tile, []byte](pendingCacheSize),
		verified:    lru.New[string, struct{}](verifiedCacheSize),
		edges:       lru.New[int64, struct{}](verifiedCacheSize),
		signedHeads: lru.New[string, *head](headCacheSize),
		consistent:  lru.New[treePair, struct{}](headCacheSize),
	}, nil
}

// Name returns the database's name, as in sumdb/<name>/supported.
func (d *DB) Name() string { return d.name }

// Key returns the verifier key for the database's signatures.
func (d *DB) Key() string { return d.cfg.Spec.Key }

// readsImport reports whether the files come from an import instead of the database. Such calls are not
// coalesced with ordinary ones, and their verification failures are not attributed to the database.
func readsImport(o cacheapi.Options) bool { return o.Import != nil && o.Import.HasProofs }

// shared calls the function do once for all concurrent callers with the same key, such as "latest".
// Canceling ctx ends only the caller's wait; the function keeps running for up to workTimeout.
func (d *DB) shared(ctx context.Context, key string, o cacheapi.Options, do gate.SharedFunc) ([]byte, error) {
	return d.coalesce(ctx, key, o, func(ctx context.Context, o cacheapi.Options) ([]byte, error) {
		queuing.From(ctx).Keep()
		return do(ctx, o)
	})
}

// sharedLimited is like d.shared for the keys that clients choose, whose operations must not pile up. A queued
// operation ends when its last caller leaves, and those beyond maxWork fail with cacheapi.Busy.
func (d *DB) sharedLimited(ctx context.Context, key string, o cacheapi.Options, do gate.SharedFunc) ([]byte, error) {
	return d.coalesce(ctx, key, o, func(ctx context.Context, o cacheapi.Options) (data []byte, err error) {
		defer d.backlog.Add(queuing.From(ctx))()
		if err = ctx.Err(); err == nil {
			data, err = do(ctx, o)
		}
		if err != nil && errors.Is(context.Cause(ctx), d.backlog.Refusal) {
			return nil, d.backlog.Refusal
		}
		return data, err
	})
}

func (d *DB) coalesce(ctx context.Context, key string, o cacheapi.Options, do gate.SharedFunc) ([]byte, error) {
	if readsImport(o) {
		key = "brought " + key
	}
	return d.joint.Do(ctx, key, o, func(ctx context.Context, o cacheapi.Options) (data []byte, err error) {
		ctx, cancel := queuing.WithTimeout(ctx, workTimeout)
		defer cancel()
		defer work.Recover(ctx, d.log, "asking "+d.name, &err, "work", key)
		data, err = do(ctx, o)
		if _, known := errors.AsType[*cacheapi.Error](err); err != nil && !known && ctx.Err() != nil {
			err = &cacheapi.Error{Reason: cacheapi.Slow, Source: d.name, Text: "no response within " + workTimeout.String(), Err: err}
		}
		if cacheapi.ReasonOf(err) == cacheapi.Mismatch && !readsImport(o) {
			d.recordMismatch(ctx, key, err)
		}
		return data, err
	})
}

// fetch requests a file from r. rest is the file's path within the database, such as "latest".
func (d *DB) fetch(ctx context.Context, r FetchFunc, rest string, o cacheapi.Options) ([]byte, error) {
	t, err := target.ForSumdb(d.name, rest)
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: err.Error(), Err: err}
	}
	return r(ctx, t, o)
}

func (d *DB) file(rest string) string { return "sumdb/" + d.name + "/" + rest }

// load returns a stored file, or nil if it is missing or unreadable.
func (d *DB) load(ctx context.Context, rest string) []byte {
	data, err := d.cfg.Files.ReadFile(ctx, d.file(rest))
	if err == nil {
		return data
	}
	if !errors.Is(err, fs.ErrNotExist) && ctx.Err() == nil {
		d.log.WarnContext(ctx, "failed to read checksum database file", "key", d.file(rest), "err", err)
	}
	return nil
}

// save stores a verified file, coalescing concurrent writes of the same name. A failure is only
// logged, because the response is still valid.
func (d *DB) save(ctx context.Context, rest string, data []byte, o cacheapi.Options) {
	_, err, _ := d.saves.Do(rest, func() (any, error) {
		return nil, d.cfg.Files.WriteFile(ctx, d.file(rest), data, o)
	})
	if err != nil {
		d.log.WarnContext(ctx, "failed to store checksum database file", "key", d.file(rest), "err", err)
	}
}

// broken returns the error for a malformed response.
func (d *DB) broken(format string, args ...any) error {
	return &cacheapi.Error{Reason: cacheapi.Broken, Source: d.name, Text: fmt.Sprintf(format, args...)}
}

// mismatch returns the error for a response that contradicts the database's signed state.
func (d *DB) mismatch(text string, err error) error {
	return &cacheapi.Error{Reason: cacheapi.Mismatch, Source: d.name, Text: text, Err: err}
}
