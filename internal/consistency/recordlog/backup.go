package recordlog

import (
	"cmp"
	"context"
	"slices"

	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Backup passes the node's evidence to send in batches, some of which may be empty. If have is the result of
// another node's Backup, it omits most of what that node has sent.
func (l *Log) Backup(ctx context.Context, have []uint64, send func(*ringmodv1.AgeEvidence) error) (sent []uint64, err error) {
	l.active.Open()
	if err := l.scanned.Wait(ctx); err != nil {
		return nil, err
	}
	l.arrivalsMu.Lock()
	files, head := slices.Clone(l.arrivals.files), l.arrivals.head
	l.arrivalsMu.Unlock()
	e := l.sightingsOf(l.withoutPlainMods(ctx, files))
	head.time += Instant(l.clock.offset())
	if l.plausible(head) {
		e.trees = []observation{{head, l.key}}
	}
	ours, _, err := l.digest()
	if err != nil || slices.Equal(have, ours[:]) {
		return have, cmp.Or(err, send(e.proto()))
	}
	visited := 0
	add := func(hash uint64, more evidence) {
		if len(have) != buckets || have[hash%buckets] != ours[hash%buckets] {
			e.add(more)
		}
		if visited++; visited%maxStatements == 0 {
			err, e = cmp.Or(err, send(e.proto())), evidence{}
		}
	}
	addRow := func(r Row) error {
		for i := range r {
			add(r[i].hash(), evidence{sightings: r[i : i+1]})
		}
		return err
	}
	for o := range l.trees().all {
		add(o.hash(), evidence{trees: []observation{o}})
	}
	damage := l.cfg.Tables.Damage(sightingsTable)
	for _, r := range l.sightings.inMemory() { // first, because these rows move to the table
		_ = addRow(r)
	}
	scanErr := l.sightings.eachStored(addRow)
	if l.cfg.Tables.Damage(sightingsTable) != damage {
		return nil, errLoading
	}
	return ours[:], cmp.Or(err, scanErr, send(e.proto()))
}

// Restore merges a part of a backup. It fails unless that is valid and on the node's disk.
func (l *Log) Restore(ctx context.Context, p *ringmodv1.AgeEvidence) error {
	if err := l.addExternal(ctx, p, func(all []Sighting) ([]Sighting, error) { return all, nil }); err != nil {
		return err
	}
	return l.save(ctx)
}

// Conflicts returns the versions for which a part of a backup has a hash that their present record lacks.
func (l *Log) Conflicts(ctx context.Context, p *ringmodv1.AgeEvidence) (versions []string, _ error) {
	if len(p.GetSightings()) == 0 {
		return nil, nil
	}
	if err := l.AwaitReady(ctx); err != nil {
		return nil, err
	}
	e, _ := evidenceOf(p, l.clock.now()) // Restore reports invalid evidence
	rows, err := l.sightings.get(sliceutil.Map(e.sightings, func(s Sighting) content.Key { return s.Key }))
	if err != nil {
		return nil, err
	}
	l.arrivalsMu.Lock()
	files := slices.Clone(l.arrivals.files)
	l.arrivalsMu.Unlock()
	arriving := map[content.Key]Row{}
	for _, s := range l.sightingsOf(files).sightings {
		arriving[s.Key] = Row{s}
	}
	for i, s := range e.sightings {
		row := slices.Concat(rows[i], arriving[s.Key])
		t, err := target.ForVersion(s.Key.Module, s.Key.Kind)
		if err != nil || len(row) == 0 || slices.ContainsFunc(row, func(own Sighting) bool { return own.H1 == s.H1 }) {
			continue
		}
		if current, _ := l.keyOf(t); current == s.Key {
			versions = append(versions, s.Key.Module.String())
		}
	}
	return versions, nil
}
