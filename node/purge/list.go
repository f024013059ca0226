package purge

import (
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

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
		switch {
		case !t.coversWhole(m, byName):
			records = append(records, t.record(t.Name.displayName()))
		case first:
			records = append(records, t.record(m.String()))
		}
	}
	return records
}

// coversWhole reports whether one command wrote tombstones for all of Names(m), including t.
func (t Tombstone) coversWhole(m module.Version, all map[Name]Tombstone) bool {
	names, err := Names(m)
	return err == nil && slices.Contains(names, t.Name) && !slices.ContainsFunc(names, func(n Name) bool {
		other, known := all[n]
		return !known || other.Epoch != t.Epoch || other.Lifted != t.Lifted
	})
}

func (t Tombstone) record(name string) *ringmodv1.PurgeRecord {
	r := &ringmodv1.PurgeRecord{Name: name, Lifted: t.Lifted, Age: durationpb.New(ageOf(t.Made)), Text: t.Text, Operator: t.Operator}
	if !t.Lifted && !t.hasExpired() {
		r.Left = durationpb.New(tombstoneTTL - ageOf(t.Made))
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
