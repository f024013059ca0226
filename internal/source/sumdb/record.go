package sumdb

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
)

type record struct {
	id   int64
	text []byte // go.sum lines
	head *head
}

// Lookup returns the record of m exactly as the database sent it: the ID, the go.sum lines, a blank
// line and a signed tree head. A record that is not in storage is fetched, verified and stored.
//
// A stored record is verified against the newest head on first use, in case the head or tiles were
// lost or the record came from elsewhere. If the database cannot be reached for that, the record is
// returned anyway.
//
// A missing record is first requested from Config.FetchFromMembers, whose response is verified like the
// database's. Their "not found" and Busy errors are returned to the caller. After any other
// failure, Lookup tries the database, and then Config.FetchFromMembers again if the database is unreachable.
func (d *DB) Lookup(ctx context.Context, m module.Version, o cacheapi.Options) ([]byte, error) {
	return d.lookupBy(ctx, m, d.cfg.FetchFromMembers, o)
}

// LookupDirect is like Lookup, but never uses Config.FetchFromMembers. It serves requests from other cluster
// members; forwarding those could make two members wait for each other.
func (d *DB) LookupDirect(ctx context.Context, m module.Version, o cacheapi.Options) ([]byte, error) {
	return d.lookupBy(ctx, m, nil, o)
}

func (d *DB) lookupBy(ctx context.Context, m module.Version, members FetchFunc, o cacheapi.Options) ([]byte, error) {
	t, err := target.ForLookup(d.name, m)
	if err != nil {
		return nil, &cacheapi.Error{Reason: cacheapi.Malformed, Text: err.Error(), Err: err}
	}
	rest := t.Rest
	if _, ok := d.verified.Get(rest); ok {
		if data, _, ok := d.storedRecord(ctx, m, rest); ok {
			return data, nil
		}
	}
	key := rest
	if members != nil {
		key = "members " + rest
	}
	return d.sharedLimited(ctx, key, o, func(ctx context.Context, o cacheapi.Options) ([]byte, error) {
		if data, rec, ok := d.storedRecord(ctx, m, rest); ok && d.recheckStored(ctx, rest, rec, o) {
			return data, nil
		}
		if members == nil {
			return d.lookup(ctx, d.cfg.Fetch, m, rest, o)
		}
		forwarded := o
		forwarded.Lookup = t
		isFinal := func(err error) bool {
			return err == nil || cacheapi.ReasonOf(err).Missing() || cacheapi.ReasonOf(err) == cacheapi.Busy
		}
		data, err := d.lookup(ctx, members, m, rest, forwarded)
		if isFinal(err) || ctx.Err() != nil {
			return data, err
		}
		d.log.DebugContext(ctx, "checksum lookup failed on all peers", "key", d.file(rest), "err", err)
		data, err = d.LookupDirect(ctx, m, o)
		if cacheapi.IsUnreachable(err) { // this node has just found the database unreachable, so a retry may be routed to a member that can reach it
			if data, err := d.lookup(ctx, members, m, rest, forwarded); isFinal(err) {
				return data, err
			}
		}
		return data, err
	})
}

// Relay fetches a tile or the tree head from Config.Fetch for another node, which verifies it. The
// fetch is not coalesced with this node's own requests, which may be waiting for that node.
func (d *DB) Relay(ctx context.Context, t target.Target) ([]byte, error) {
	return d.cfg.Fetch(ctx, t, cacheapi.Options{Relay: true})
}

func (d *DB) storedRecord(ctx context.Context, m module.Version, rest string) ([]byte, record, bool) {
	data := d.load(ctx, rest)
	if data == nil {
		return nil, record{}, false
	}
	rec, err := d.parse(m, data)
	if err != nil {
		d.log.WarnContext(ctx, "stored checksum record is corrupt", "key", d.file(rest), "err", err)
	}
	return data, rec, err == nil
}

func (d *DB) lookup(ctx context.Context, from FetchFunc, m module.Version, rest string, o cacheapi.Options) ([]byte, error) {
	data, err := d.fetch(ctx, from, rest, o)
	if err != nil {
		d.triggerProbe(err)
		return nil, err
	}
	queuing.From(ctx).Keep() // or else the record would have to be fetched again
	rec, err := d.parse(m, data)
	if err != nil {
		return nil, err
	}
	if err := d.verify(ctx, rec, o); err != nil {
		return nil, err
	}
	d.save(ctx, rest, data, o)
	d.verified.Add(rest, struct{}{})
	return data, nil
}

// parse parses a lookup response for m and verifies the signature of its head. It does not check
// that the record is in the tree.
func (d *DB) parse(m module.Version, data []byte) (record, error) {
	id, text, msg, err := tlog.ParseRecord(data)
	if err != nil || id < 0 {
		return record{}, d.broken("lookup of %s returned a malformed record", m)
	}
	if len(hashes(text, m.Path, m.Version)) == 0 && len(hashes(text, m.Path, m.Version+"/go.mod")) == 0 {
		return record{}, d.broken("lookup of %s returned the record of a different module version", m)
	}
	h, err := d.open(msg)
	if err != nil {
		return record{}, err
	}
	if id >= h.N {
		return record{}, d.broken("record %d for %s is outside the accompanying tree of %d records", id, m, h.N)
	}
	return record{id, text, h}, nil
}

// Position parses a result of Lookup. It returns the number of the record, the size of the signed
// tree that came with it, and the hash of the zip, if the record has one.
func (d *DB) Position(m module.Version, lookup []byte) (id, size int64, zipH1 string, err error) {
	rec, err := d.parse(m, lookup)
	if err != nil {
		return 0, 0, "", err
	}
	return rec.id, rec.head.N, firstHash(rec.text, m.Path, m.Version), nil
}

// verify proves that rec is in the tree and that its head is consistent with the newest one. The
// two proofs run concurrently, so that fetching their tiles takes only one round trip.
func (d *DB) verify(ctx context.Context, rec record, o cacheapi.Options) error {
	newest, err := d.current(ctx)
	if err != nil {
		return err
	}
	if rec.head.N > newest.N {
		newest = rec.head // not trusted until d.merge succeeds
	}
	merged := make(chan error, 1)
	go func() {
		var err error
		defer func() { merged <- err }()
		defer work.Recover(ctx, d.log, "verifying a tree head of "+d.name, &err)
		err = d.merge(ctx, rec.head, o)
	}()
	var found []tlog.Hash
	r, err := d.prove(ctx, newest.Tree, o, func(r tlog.HashReader) (err error) {
		found, err = r.ReadHashes([]int64{tlog.StoredHashIndex(0, rec.id)})
		return err
	})
	mergeErr := <-merged
	if err == nil {
		r.finish(mergeErr == nil)
	}
	if err := cmp.Or(mergeErr, err); err != nil { // report mergeErr first: a fork also makes the record's proof fail
		return err
	}
	// keepEdge must run after the proofs, because it derives its tiles from those they fetch.
	d.keepEdge(ctx, rec.head, o)
	if found[0] != tlog.RecordHash(rec.text) {
		return d.mismatch(fmt.Sprintf("record %d does not match the signed tree", rec.id), nil)
	}
	return nil
}

// recheckStored verifies a stored record and returns false only on a mismatch. After any other
// failure, stored records are served without verification for the next recheckBackoff.
func (d *DB) recheckStored(ctx context.Context, rest string, rec record, o cacheapi.Options) bool {
	if _, ok := d.verified.Get(rest); ok {
		return true
	}
	d.mu.Lock()
	wait := time.Until(d.recheckAfter) > 0
	d.mu.Unlock()
	if wait && !readsImport(o) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, recheckTimeout)
	defer cancel()
	err := d.verify(ctx, rec, o)
	if err == nil {
		d.verified.Add(rest, struct{}{})
		return true
	}
	d.log.WarnContext(ctx, "failed to verify stored checksum record", "key", d.file(rest), "err", err)
	if cacheapi.ReasonOf(err) == cacheapi.Mismatch {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.recheckAfter = time.Now().Add(recheckBackoff)
	return true
}

const ifPrivate = "; if the module is private, list it with --private"

// Check compares h1, the hash of m's zip or go.mod file as selected by kind, with the database's
// record. A different or missing hash is cacheapi.Mismatch. A .info file has no hash, so for that kind
// Check only verifies that the record exists.
//
// A version without a record is cacheapi.Broken rather than "not found", because the content exists
// but cannot be trusted. Other errors are those of Lookup.
func (d *DB) Check(ctx context.Context, m module.Version, kind target.Kind, h1 string, o cacheapi.Options) error {
	version := m.Version
	switch kind {
	case target.Zip, target.Info:
	case target.Mod:
		version += "/go.mod"
	default:
		return &cacheapi.Error{Reason: cacheapi.Internal, Text: kind.String() + " has no hash in a checksum database"}
	}
	text, err := d.text(ctx, m, o)
	if cacheapi.ReasonOf(err).Missing() {
		status := "404 Not Found" // release tools retry if they see this
		if cacheapi.ReasonOf(err) == cacheapi.Gone {
			status = "410 Gone"
		}
		return &cacheapi.Error{
			Reason: cacheapi.Broken, Err: err, Text: fmt.Sprintf("checksum database %s has no record of %s (%s); if the version is new, try again in a minute"+ifPrivate, d.name, m, status),
			MissingProof: cacheapi.MissingProof{Database: d.name, Part: cacheapi.ProofUnknownVersion},
		}
	}
	if err != nil || kind == target.Info {
		return err
	}
	known := hashes(text, m.Path, version)
	if slices.Contains(known, h1) {
		return nil
	}
	detail := "has " + strings.Join(known, " or ")
	if len(known) == 0 {
		detail = "has no hash for its " + kind.String()
	}
	return d.mismatch(fmt.Sprintf("%s@%s: downloaded content has hash %s, but the checksum database %s", m.Path, version, h1, detail), cacheapi.ErrWrongHash)
}

func (d *DB) text(ctx context.Context, m module.Version, o cacheapi.Options) ([]byte, error) {
	data, err := d.Lookup(ctx, m, o)
	if err != nil {
		return nil, err
	}
	_, text, _, err := tlog.ParseRecord(data)
	return text, err
}

// hashes returns the h1: hashes that the go.sum lines in text list for path and version. The
// version may end in "/go.mod".
func hashes(text []byte, path, version string) []string {
	var found []string
	prefix := []byte(path + " " + version + " h1:")
	for line := range bytes.Lines(text) {
		if bytes.HasPrefix(line, prefix) {
			found = append(found, string(bytes.TrimSpace(line[len(prefix)-len("h1:"):])))
		}
	}
	return found
}

// firstHash returns the first result of hashes, or "".
func firstHash(text []byte, path, version string) string {
	if all := hashes(text, path, version); len(all) > 0 {
		return all[0]
	}
	return ""
}
