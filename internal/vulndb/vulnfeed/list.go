package vulnfeed

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/vulndb"
)

// slot is a part of --vulndb that yields one database: a file source, or all remote sources, of
// which each is a fallback for those before it.
type slot struct {
	key     string
	sources []source
}

func remoteSlot(sources []source) slot {
	hash := sha256.New()
	for _, src := range sources {
		fmt.Fprintln(hash, src.name)
		if src.url != nil {
			fmt.Fprintln(hash, strings.Trim(src.url.Path, "/")) // the name omits the path
		}
	}
	return slot{key: fmt.Sprintf("remote:%x", hash.Sum(nil)[:6]), sources: sources}
}

func (s slot) isRemote() bool { return s.sources[0].kind != fileSource }

func isFile(d *vulndb.Database) bool { return strings.HasPrefix(d.Source().Name, "file:") }

// Plan is what a node knows about the cluster when it reads its sources.
type Plan struct {
	// Scheduled selects all of the node's sources, and asks other nodes to read those that only they
	// have. Otherwise only the work that [Feed.Pending] reports is done.
	Scheduled bool
	// Others has the [Feed.Keys] of each other node that has sources.
	Others [][]string
	// Complete is set if Others covers all nodes. Only then can a source be removed.
	Complete bool
	// Restarted selects the file sources, because they were last read before the node started.
	Restarted bool
}

// find returns the index of the database of s, or -1. A main database without a key stands in for
// the remote sources until they have a newer one.
func (f *Feed) find(databases []*vulndb.Database, s slot) int {
	i := slices.IndexFunc(databases, func(d *vulndb.Database) bool {
		return d.Source().Key == s.key || d.Source().Name == s.key
	})
	if i < 0 && s.isRemote() && len(databases) > 0 {
		if main := databases[0].Source(); main.Key == "" && !slices.Contains(f.Keys(), main.Name) {
			return 0
		}
	}
	return i
}

// own returns the databases of the feed's slots, in their order. Each slot must have one.
func (f *Feed) own(databases []*vulndb.Database) []*vulndb.Database {
	return sliceutil.Map(f.slots, func(s slot) *vulndb.Database { return databases[f.find(databases, s)] })
}

// fill appends a database for each slot that has none: its previous one if there is one, or else an
// empty one that is a gap.
func (f *Feed) fill(databases, previous []*vulndb.Database, due time.Time) []*vulndb.Database {
	for _, s := range f.slots {
		if f.find(databases, s) >= 0 {
			continue
		}
		d := new(vulndb.Database).WithSource(vulndb.Source{Name: s.sources[0].name, Unread: true})
		if i := f.find(previous, s); i >= 0 {
			d = previous[i]
		}
		src := d.Source()
		src.Key, src.Due = s.key, due
		databases = append(databases, d.WithSource(src))
	}
	return databases
}

// waits reports whether d, the database of s, must be read before the next scheduled refresh. A copy
// of files without a key may be from another cluster.
func (s slot) waits(d *vulndb.Database, plan Plan) bool {
	src := d.Source()
	return src.Unread || !src.Due.IsZero() || !s.isRemote() && (src.Key == "" || src.Skipped > 0 || plan.Restarted)
}

// Adopt returns s if it has all of the feed's sources, and otherwise a newer snapshot in which the
// missing ones wait to be read. They keep their records from previous, which may be nil.
func (f *Feed) Adopt(s, previous *vulndb.Snapshot) (*vulndb.Snapshot, error) {
	m := s.Meta()
	databases := f.fill(s.Databases(), previous.Databases(), m.Checked)
	if len(databases) == len(m.Sources) {
		return s, nil
	}
	return vulndb.Supersede(m, m.Checked, databases)
}

// Import returns the snapshot with which s, from another cluster, replaces previous, which may be nil.
// It keeps the file sources that the nodes of this cluster have read.
func (f *Feed) Import(s, previous *vulndb.Snapshot) (*vulndb.Snapshot, error) {
	m, databases := s.Meta(), s.Databases()
	for i, d := range databases {
		src := d.Source()
		src.Key, src.Due, src.Initial = "", time.Time{}, false
		databases[i] = d.WithSource(src)
	}
	for _, d := range previous.Databases() {
		src := d.Source()
		if src.Key != src.Name || src.Name == m.Sources[0] {
			continue
		}
		src.Due = m.Checked
		databases = slices.DeleteFunc(databases, func(d *vulndb.Database) bool { return d.Source().Name == src.Name })
		databases = append(databases, d.WithSource(src))
	}
	databases = f.fill(databases, previous.Databases(), m.Checked)
	if s.Newer(previous) && slices.EqualFunc(databases, s.Databases(), func(a, b *vulndb.Database) bool { return a.Source() == b.Source() }) {
		return s, nil
	}
	// The later time makes another import of s count as older.
	return vulndb.Supersede(previous.Meta(), m.Checked.Add(time.Nanosecond), databases)
}

// Pending reports whether [Feed.Fetch] has work to do on s before the next scheduled refresh: one of
// the feed's sources waits to be read, or the nodes' lists have changed.
func (f *Feed) Pending(s *vulndb.Snapshot, plan Plan) bool {
	if s == nil {
		return false
	}
	databases := f.fill(s.Databases(), nil, time.Time{})
	return slices.ContainsFunc(f.slots, func(s slot) bool { return s.waits(databases[f.find(databases, s)], plan) }) || f.outdated(databases, plan)
}

// outdated reports whether databases has a source that no node lists, or another order than all nodes.
func (f *Feed) outdated(databases []*vulndb.Database, plan Plan) bool {
	byIndex := func(a, b slot) int { return f.find(databases, a) - f.find(databases, b) }
	if len(f.slots) == 0 {
		databases = databases[1:] // nothing could replace the main database
	}
	return slices.ContainsFunc(databases, func(d *vulndb.Database) bool { return f.needsReader(d) && f.unlisted(d, plan) }) ||
		f.unanimous(plan) && !slices.IsSortedFunc(f.slots, byIndex)
}

func (f *Feed) unanimous(plan Plan) bool {
	return plan.Complete && !slices.ContainsFunc(plan.Others, func(keys []string) bool { return !slices.Equal(keys, f.Keys()) })
}

// needsReader reports whether d stays in the snapshot only as long as a node reads it. That is not so
// for an import, or for a database that was downloaded before the cluster went offline.
func (f *Feed) needsReader(d *vulndb.Database) bool {
	return d.Source().Key != "" && (isFile(d) || !f.cfg.Offline || !f.hasRemote)
}

func (f *Feed) unlisted(d *vulndb.Database, plan Plan) bool {
	keys := slices.Concat(f.Keys(), slices.Concat(plan.Others...))
	return plan.Complete && !slices.Contains(keys, d.Source().Key) && !slices.Contains(keys, d.Source().Name)
}

// expectOthers adds the file sources that only other nodes list to a cluster's first snapshot, so that they
// count as initial sources too. Remote sources are alternatives for the same database.
func (r *refresh) expectOthers() {
	for _, key := range slices.Concat(r.plan.Others...) {
		d := new(vulndb.Database).WithSource(vulndb.Source{Name: key, Key: key, Unread: true, Initial: true})
		if r.previous == nil && isFile(d) && !slices.ContainsFunc(r.databases, func(d *vulndb.Database) bool { return d.Source().Key == key }) {
			r.databases = append(r.databases, d)
		}
	}
}

// arrange removes the databases that no node lists, asks other nodes to read theirs, and orders the rest.
func (r *refresh) arrange() {
	main, own := r.databases[0], r.own(r.databases)
	// Only a database that was just read can become the main one: others lack their shadowed records.
	canLead := r.primary != nil && r.primary.Source().Key != ""
	isNewest := canLead && !r.primary.Source().Modified.Before(main.Source().Modified)
	// The files of an offline feed with remote sources only add to an import.
	replacesImport := isNewest && (!r.cfg.Offline || !r.hasRemote)
	removed := func(d *vulndb.Database) bool {
		return !slices.Contains(own, d) && r.unlisted(d, r.plan) && (r.needsReader(d) || replacesImport)
	}
	rest := r.databases
	if r.unanimous(r.plan) {
		rest = slices.Concat(own, rest)
		canLead = canLead && (removed(main) || slices.Contains(own, main) || !isFile(r.primary))
	} else {
		// Nodes with different lists must not take turns at changing the order.
		canLead = canLead && (removed(main) || !isFile(r.primary) && (isFile(main) || r.primary.Source().Modified.After(main.Source().Modified)))
	}
	r.databases = []*vulndb.Database{main}
	if canLead {
		r.databases[0] = r.primary
	}
	for _, d := range rest {
		if !removed(d) && !slices.Contains(r.databases, d) {
			r.databases = append(r.databases, d)
		}
	}
	for i, d := range r.databases {
		if !slices.Contains(own, d) && r.needsReader(d) {
			r.databases[i] = r.postponed(d)
		}
	}
}
