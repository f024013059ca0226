package changes

import (
	"context"
	"errors"

	"github.com/cespare/xxhash/v2"

	"github.com/ringmod/ringmod/internal/table"
)

const (
	readersTable = "change-readers"
	pageRows     = 512
)

// ErrBehind means that the log does not have all changes since a reader's position.
var ErrBehind = errors.New("the log of changes does not reach back to the reader's position")

// Reader is a feature's durable position in the log.
type Reader struct {
	DB   table.DB
	Name string
	// Revision stands for everything but the objects on which the derived state depends. The position
	// is valid only for the revision that saved it.
	Revision string
}

// position returns the log's head and the reader's next sequence number.
func (r Reader) position() (h head, next uint64, err error) {
	// The head is read last, so that it never precedes the position.
	saved, err := r.DB.Get(readersTable, r.Name)
	if err != nil {
		return head{}, 0, err
	}
	heads, err := r.DB.Get(Table, HeadKey)
	if err != nil {
		return head{}, 0, err
	}
	h, at := decodeHead(heads[0]), decodeHead(saved[0]) // both rows have three numbers
	epoch, next, revision := at.epoch, at.first, at.next
	if h.epoch == 0 || epoch != h.epoch || revision != xxhash.Sum64String(r.Revision) || next > h.next {
		return h, 0, ErrBehind
	}
	return h, next, nil
}

func (r Reader) save(epoch, next uint64) error {
	return r.DB.Apply(table.Put(readersTable, r.Name, encode(epoch, next, xxhash.Sum64String(r.Revision))))
}

// read passes pages of the names logged since the reader's position to visit, with the position
// that follows each.
func (r Reader) read(ctx context.Context, visit func(names []string, epoch, next uint64) error) error {
	h, next, err := r.position()
	for err == nil && next < h.next {
		var rows []table.Row
		if rows, _, err = r.DB.Scan(Table, key(next), int(min(pageRows, h.next-next))); err != nil {
			return err
		}
		if len(rows) == 0 {
			return ErrBehind
		}
		names := make([]string, len(rows))
		for i, row := range rows {
			if row.Key != key(next) { // trimmed or corrupt
				return ErrBehind
			}
			names[i] = string(row.Value)
			next++
		}
		if err = ctx.Err(); err == nil {
			err = visit(names, h.epoch, next)
		}
	}
	return err
}

// Pending visits the names that CatchUp has yet to apply, without writing. It returns ErrBehind if
// CatchUp has to rebuild. To miss nothing, call it before reading the derived state.
func (r Reader) Pending(ctx context.Context, visit func(name string)) error {
	return r.read(ctx, func(names []string, _, _ uint64) error {
		for _, name := range names {
			visit(name)
		}
		return nil
	})
}

// CatchUp passes the names that have changed to apply or, if they are unknown, calls rebuild to
// examine all objects. Both must have made their work durable when they return nil, and must
// tolerate a repetition. Calls for one name must not overlap.
func (r Reader) CatchUp(ctx context.Context, apply func(names []string) error, rebuild func() error) error {
	err := r.read(ctx, func(names []string, epoch, next uint64) error {
		if err := apply(names); err != nil {
			return err
		}
		return r.save(epoch, next)
	})
	if !errors.Is(err, ErrBehind) {
		return err
	}
	// This invalidates the position of another revision, and makes the store start a log if it has none.
	if err := r.DB.Apply(table.Delete(readersTable, r.Name)); err != nil {
		return err
	}
	h, _, err := r.position()
	if !errors.Is(err, ErrBehind) {
		return err
	}
	if err := rebuild(); err != nil {
		return err
	}
	return r.save(h.epoch, h.next)
}
