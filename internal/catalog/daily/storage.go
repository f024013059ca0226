package daily

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// recordsTable has a ringmodv1.DailyRecord for each key.String.
const recordsTable = "daily"

// storage tracks which records are in the table.
type storage struct {
	db table.DB

	lock   chan struct{}  // a mutex that can be awaited with a timeout
	saved  map[key]uint64 // digests; nil until the table has been read
	damage table.Damage   // as of saved
}

// load merges the stored records, unless it has done so before.
func (k *Keeper) load() error {
	s := &k.storage
	if s.db == nil || s.saved != nil {
		return nil
	}
	damage := s.db.Damage(recordsTable)
	saved := map[key]uint64{}
	var records []record
	for from, more := "", true; more; more = from != "" {
		rows, next, err := s.db.Scan(recordsTable, from, 64)
		if err != nil {
			return err
		}
		for _, row := range rows {
			var m ringmodv1.DailyRecord
			if proto.Unmarshal(row.Value, &m) != nil {
				continue
			}
			if r, err := decode(&m); err == nil {
				records = append(records, r)
				saved[r.key] = digestOf(&m)
			}
		}
		from = next
	}
	k.add(records...)
	s.saved, s.damage = saved, damage
	return nil
}

// write stores the records that have changed, or all of them if the table may have lost rows.
func (k *Keeper) write() error {
	s := &k.storage
	if err := k.load(); err != nil || s.db == nil { // never overwrite rows that were not read
		return err
	}
	records, damage := k.current(), s.db.Damage(recordsTable)
	var changes []table.Change
	for name, r := range records {
		if s.saved[name] != r.digest || damage != s.damage {
			changes = append(changes, table.Put(recordsTable, name.String(), marshal(r.encode())))
		}
	}
	for name := range s.saved {
		if _, kept := records[name]; !kept {
			changes = append(changes, table.Delete(recordsTable, name.String()))
		}
	}
	if err := table.ApplyInBatches(s.db, changes); err != nil {
		return err
	}
	clear(s.saved)
	for name, r := range records {
		s.saved[name] = r.digest
	}
	s.damage = damage
	return nil
}

// save calls write, but gives up after limit, because a disk can hang.
func (k *Keeper) save(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if !work.Send(ctx, k.storage.lock, struct{}{}) {
		return ctx.Err()
	}
	_, err := work.Within(limit, func() (struct{}, error) {
		defer func() { <-k.storage.lock }()
		return struct{}{}, k.write()
	}, func(struct{}, error) {})
	return err
}

// trySave leaves it to the store to report a failing disk. The next call tries again.
func (k *Keeper) trySave(ctx context.Context) {
	if err := k.save(ctx, maxDelay); err != nil {
		k.cfg.Logger.DebugContext(ctx, "cannot save the daily records", "err", err)
	}
}
