package changes

import (
	"bytes"

	"github.com/ringmod/ringmod/internal/store/table"
)

// summariesTable has a row for each Summary, by its name: the epoch, followed by the value.
const summariesTable = "summaries"

// Summary is a stored value, such as a count, that a feature updates together with its table. Other
// releases do not, so the value is valid for one epoch of the log of objects.
type Summary struct {
	DB   table.DB
	Name string
}

// Get returns the value, or nil if it has to be computed. put returns the change that replaces it.
func (s Summary) Get() (value []byte, put func(value []byte) table.Change, err error) {
	end, err := Log(Table).End(s.DB)
	if err != nil {
		return nil, nil, err
	}
	saved, err := s.DB.Get(summariesTable, s.Name)
	if err != nil {
		return nil, nil, err
	}
	if rest, ok := bytes.CutPrefix(saved[0], encode(end.Epoch)); ok && end.Epoch != 0 {
		value = rest
	}
	return value, func(value []byte) table.Change {
		return table.Put(summariesTable, s.Name, append(encode(end.Epoch), value...))
	}, nil
}

// Reset discards the value. Call it before computing one, because it also starts an epoch if none is current.
func (s Summary) Reset() error { return s.DB.Apply(table.Delete(summariesTable, s.Name)) }
