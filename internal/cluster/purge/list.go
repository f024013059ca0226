package purge

import (
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// permanentLeft is the remaining time that a permanent purge reports. Clients take a purge without one for expired.
const permanentLeft = 100 * 365 * 24 * time.Hour

// List returns the purges, newest first, including expired ones and those lifted in the last 30
// days. The tombstones that one command wrote for a module or version are combined into one record.
func (k *Keeper) List() []*ringmodv1.PurgeRecord {
	all, _ := k.cfg.Set.Since(0)
	byName := make(map[Name]Tombstone, len(all))
	for _, t := range all {
		byName[t.Name] = t
	}
	var records []*ringmodv1.PurgeRecord
	for _, t := range slices.Backward(all) {
		if t.Lifted && t.hasExpired() {
			continue // an expired lift has no effect
		}
		m, first := t.Name.module()
		names, _ := Names(m)
		switch {
		case !t.isListedWith(names, byName):
			records = append(records, t.record(t.Name.displayName()))
		case first:
			r := t.record(m.String())
			goMod, err := target.ForVersion(m, target.Mod)
			r.ServesGoMod = err == nil && t.Permanent && !k.cfg.Set.Purged(goMod.String())
			records = append(records, r)
		}
	}
	return records
}

// isListedWith reports whether one record stands for names, a result of Names, and includes t.
// One command must have written their tombstones, except that of a go.mod file, which a purge may spare.
func (t Tombstone) isListedWith(names []Name, all map[Name]Tombstone) bool {
	if !slices.Contains(names, t.Name) {
		return false
	}
	first, last := all[names[0]], all[names[len(names)-1]]
	obsolete := t.Epoch < first.Epoch && !t.Permanent // left over from an earlier purge that included the go.mod
	return first.sameCommand(last) && (t.sameCommand(first) || obsolete)
}

func (t Tombstone) sameCommand(o Tombstone) bool { return t.Epoch == o.Epoch && t.Lifted == o.Lifted }

func (t Tombstone) record(name string) *ringmodv1.PurgeRecord {
	r := &ringmodv1.PurgeRecord{Name: name, Lifted: t.Lifted, Age: durationpb.New(ageOf(t.Made)), Text: t.Text, Operator: t.Operator, Epoch: t.Epoch}
	if t.Permanent {
		r.Permanent, r.Left = true, durationpb.New(permanentLeft)
	}
	return r
}

// module returns the module or version m for which Names(m) includes n, and whether n comes first
// in that list. The result is meaningless if there is no such m.
func (n Name) module() (m module.Version, first bool) {
	if dir, ok := strings.CutSuffix(n.Name, "/@v/"); ok && n.Prefix {
		m.Path, _ = module.UnescapePath(dir)
		return m, true
	}
	t, _ := target.Parse(n.Name)
	return t.Module(), t.Kind == target.Info
}

// displayName formats n for a PurgeRecord that covers neither a whole module nor a whole version.
func (n Name) displayName() string {
	if !n.Prefix {
		return n.Name
	}
	if below, err := modname.Parse(n.Name + "..."); err == nil && below.Below {
		return below.String()
	}
	return n.Name + "*"
}

// Named returns the versions that are purged by name, sorted. For a whole module, the version is empty.
func (s *Set) Named() (named []module.Version) {
	all, _ := s.Since(0)
	for _, t := range all {
		if m, _ := t.Name.module(); m.Path != "" && t.Permanent && s.CheckModule(m) != nil {
			named = append(named, m)
		}
	}
	module.Sort(named)
	return slices.Compact(named)
}

// CheckModule is like CheckVersion. If the version is empty, it checks whether the whole module is purged.
func (s *Set) CheckModule(m module.Version) error {
	if m.Version != "" {
		return s.CheckVersion(m)
	}
	if dir, ok := versionPrefix(m.Path); ok {
		return s.Check(dir)
	}
	return nil
}
