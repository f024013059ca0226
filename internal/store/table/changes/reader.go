package changes

import (
	"context"
	"errors"

	"github.com/ringmod/ringmod/internal/store/table"
)

const readersTable = "change-readers"

// Reader is a feature's durable position in the log.
type Reader struct {
	DB table.DB
	// Name is that of the table with the derived state, if there is one. Damage to it invalidates the position.
	Name string
	// Revision stands for everything but the objects on which the derived state depends. The position
	// is valid only for the revision that saved it.
	Revision string
}

func (r Reader) save(p Position) error {
	return r.DB.Apply(table.Put(readersTable, r.Name, p.Encode(r.Revision)))
}

func (r Reader) read(ctx context.Context, visit func(names []string, next Position) error) error {
	saved, err := r.DB.Get(readersTable, r.Name)
	if err != nil {
		return err
	}
	return Log(Table).Read(ctx, r.DB, DecodePosition(saved[0], r.Revision), visit)
}

// Reset makes the next CatchUp rebuild.
func (r Reader) Reset() error { return r.DB.Apply(table.Delete(readersTable, r.Name)) }

// Pending visits the names that CatchUp has yet to apply, without writing. It returns ErrBehind if
// CatchUp has to rebuild. To miss nothing, call it before reading the derived state.
func (r Reader) Pending(ctx context.Context, visit func(name string)) error {
	r.Revision += r.DB.Damage(r.Name).Encode()
	return r.read(ctx, func(names []string, _ Position) error {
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
	r.Revision += r.DB.Damage(r.Name).Encode()
	err := r.read(ctx, func(names []string, next Position) error {
		if err := apply(names); err != nil {
			return err
		}
		return r.save(next)
	})
	if !errors.Is(err, ErrBehind) {
		return err
	}
	// This invalidates the position of another revision, and makes the store start a log if it has none.
	if err := r.Reset(); err != nil {
		return err
	}
	end, err := Log(Table).End(r.DB)
	if err != nil {
		return err
	}
	if err := rebuild(); err != nil {
		return err
	}
	return r.save(end)
}
