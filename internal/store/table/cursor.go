package table

// cursorsTable has the next key of each Cursor, by its name.
const cursorsTable = "cursors"

// Cursor is the durable position of a pass that runs in slices, and starts again at its end.
type Cursor struct {
	DB   DB
	Name string
}

// Advance continues the pass until it has examined at least the given number of rows, or the last
// one. step examines the rows that start at a key, and returns their number and the next key, or ""
// at the end. A step that fails is repeated by the next call.
func (c Cursor) Advance(rows int64, step func(from string) (examined int, next string, err error)) error {
	saved, err := c.DB.Get(cursorsTable, c.Name)
	if err != nil {
		return err
	}
	for from := string(saved[0]); rows > 0; {
		examined, next, err := step(from)
		if err == nil && next != from {
			err = c.DB.Apply(Put(cursorsTable, c.Name, []byte(next)))
		}
		if err != nil || next == "" {
			return err
		}
		from, rows = next, rows-int64(examined)
	}
	return nil
}
