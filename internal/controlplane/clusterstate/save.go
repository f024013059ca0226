package clusterstate

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member"
	"github.com/ringmod/ringmod/internal/controlplane/gatewayconfig"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxNodes     = 64               // saved addresses
	refreshEvery = 5 * time.Minute  // saves the time of the last contact if nothing else has changed
	retryEvery   = 10 * time.Second // after a failed write
	clockSkew    = time.Minute      // by which a file may be dated in the future
)

// restore applies the file and returns what it contains. Its addresses, private patterns and purges are
// safe to use from any intact file.
func (s *State) restore(ctx context.Context) snapshot {
	log := s.cfg.Logger.With("path", s.file.path)
	r, err := s.file.read()
	if errors.Is(err, fs.ErrNotExist) {
		log.InfoContext(ctx, "no saved cluster state")
		return s.snapshot(nil)
	}
	if err != nil {
		log.WarnContext(ctx, "ignoring the saved cluster state, so this gateway needs a node to start serving", "err", err)
		return s.snapshot(nil)
	}
	s.addSettings(settingsOf(r.message))
	if _, err = s.cfg.Purges.Merge(r.tombstones...); err == nil {
		err = s.checkCurrent(r)
	}
	r.shared.Complete = r.shared.GetComplete() && err == nil
	s.cfg.Shared.Merge(ctx, r.shared)
	if err != nil {
		log.WarnContext(ctx, "saved cluster state may be out of date, not using upstream until a node responds", "err", err)
	} else {
		s.contact = r.Contact
		log.InfoContext(ctx, "restored the cluster state", "nodes", len(r.Nodes), "contact", r.Contact)
	}
	restored := s.snapshot(r.Nodes)
	if slices.ContainsFunc(r.tombstones, s.cfg.Purges.HasMarked) {
		restored.purges.permanent = 0 // the file lacks the marks
	}
	return restored
}

// checkCurrent returns the reason why r may lack purges or private patterns, or nil.
func (s *State) checkCurrent(r *record) error {
	switch {
	case time.Until(r.Written) > clockSkew || time.Until(r.Contact) > clockSkew:
		return errors.New("the file is dated in the future: check the clock")
	case time.Since(r.Contact) > MaxAge:
		return errors.New("the last contact with a node was too long ago")
	}
	// The previous process could neither update nor discard a file that is not writable.
	return s.file.checkWritable()
}

// snapshot is the state at one time, in a form that is cheap to compare.
type snapshot struct {
	settings settings
	shared   *gatewayconfig.Snapshot
	purges   purgeDigests
	nodes    []string
	contact  time.Time
}

type purgeDigests struct{ all, permanent uint64 }

func (s *State) snapshot(nodes []string) snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	purges := purgeDigests{s.cfg.Purges.Digest(), s.cfg.Purges.PermanentDigest()}
	return snapshot{settings: *s.settings.Load(), shared: s.cfg.Shared.Snapshot(), purges: purges, nodes: nodes, contact: s.contact}
}

// addresses returns the addresses to save, starting with nodes that are up, or nil if members is no cluster.
func (s *State) addresses(members []member.Status) []string {
	if !slices.ContainsFunc(members, hasJoined) {
		return nil
	}
	var up, down []string
	for _, m := range members {
		switch addr := s.address(m); {
		case !isNode(m) || addr == "":
		case m.Up:
			up = append(up, addr)
		default:
			down = append(down, addr)
		}
	}
	all := slices.Concat(up, down)
	return all[:min(len(all), maxNodes)]
}

// saver is the state of Save.
type saver struct {
	*State

	written snapshot // what the file is known to contain
	failing bool     // a failed write has been logged
	stuck   bool     // an outdated file that cannot be discarded has been logged
}

// Save keeps the file or table current until ctx is done.
func (s *State) Save(ctx context.Context, members Members) error {
	if s.cfg.Tables != nil {
		s.saveTable(ctx, members)
	}
	if s.file == nil {
		return nil
	}
	w := &saver{State: s, written: s.restored}
	for {
		changed, purged, stopping := members.Changed(), s.cfg.Purges.Changed(), ctx.Err() != nil
		applied := s.cfg.Shared.Changed()
		w.save(ctx, s.snapshot(s.addresses(members.Members())), stopping)
		if stopping {
			return nil //nolint:nilerr // the process is stopping
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-applied:
		case <-purged:
		case <-s.dirty:
		case <-time.After(retryEvery):
		}
	}
}

// save writes now if it differs from the file. A file that lacks a pattern, a purge or a revocation is never left behind.
func (w *saver) save(ctx context.Context, now snapshot, stopping bool) {
	if len(now.nodes) == 0 {
		now.nodes = w.written.nodes
	}
	newSettings := now.settings != w.written.settings || now.shared != w.written.shared
	newPurges := now.purges != w.written.purges
	newContact := now.contact.Sub(w.written.contact) >= refreshEvery || stopping && !now.contact.Equal(w.written.contact)
	if !newSettings && !newPurges && !newContact && slices.Equal(now.nodes, w.written.nodes) {
		return
	}
	if other := w.file.readIfReplaced(); other != nil { // by a gateway with the same flags
		w.cfg.Shared.Merge(ctx, &ringmodv1.SettingsUpdate{Revisions: other.shared.GetRevisions()})
		w.addSettings(settingsOf(other.message))
		now.settings = now.settings.union(settingsOf(other.message))
	}
	newPatterns := w.written.settings.union(now.settings) != w.written.settings
	if newPatterns || now.shared.Tokens != w.written.shared.Tokens {
		// A write can be slow. If the process is killed before it ends, no outdated copy may remain.
		_ = w.file.discard()
	}
	err := w.file.write(w.record(now))
	if err == nil {
		w.written, w.failing, w.stuck = now, false, false
		return
	}
	if !w.failing {
		w.failing = true
		w.cfg.Logger.WarnContext(ctx, "cannot save the cluster state: set --cache-dir to a writable directory, or to off", "path", w.file.path, "err", err)
	}
	if newSettings || newPurges {
		if err := w.file.discard(); err != nil && !w.stuck {
			w.stuck = true
			w.cfg.Logger.ErrorContext(ctx, "cannot remove outdated cluster state: delete the file before restarting the gateway", "path", w.file.path, "err", err)
		}
	}
}

// record returns the content of the file. Its purges are at least as recent as now.
func (s *State) record(now snapshot) *record {
	msg := &ringmodv1.WatchViewResponse{Private: now.settings.private, Archive: now.settings.archive}
	msg.Tombstones, _ = s.cfg.Purges.News(0)
	return &record{Written: time.Now(), Contact: now.contact, Nodes: now.nodes, message: msg, shared: s.cfg.Shared.State()}
}
