package purge

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store"
)

// The file starts with the line fileHeader. Each further line is one record: the CRC-32C of its
// JSON encoding as 8 hex digits, a space, and the JSON.
const (
	fileHeader  = "ringmod tombstones 1"
	maxFileSize = 256 << 20 // bytes; enough for maxStored records with the longest names
)

func checksum(line []byte) string {
	return fmt.Sprintf("%08x", crc32.Checksum(line, crc32.MakeTable(crc32.Castagnoli)))
}

// State is the purge state that a node persists.
type State struct {
	Tombstones []Tombstone
	Epoch      uint64    // highest epoch ever seen
	Heard      time.Time // time of the first sync with another node; zero if there has been none
	// DamagedLine is the number of the first corrupt line that File.Load has skipped, or 0.
	DamagedLine int
}

// record is one line of the file: a tombstone if Name is set, or else State.Epoch and State.Heard.
type record struct {
	Name   string    `json:"name,omitempty"`
	Prefix bool      `json:"prefix,omitempty"`
	Epoch  uint64    `json:"epoch"`
	Lifted bool      `json:"lifted,omitempty"`
	Made   time.Time `json:"made,omitzero"`
	Text   string    `json:"text,omitempty"`
	// Operator is who issued the purge or lift.
	Operator string `json:"operator,omitempty"`
	// Permanent is dropped by releases up to 0.9.0 when they rewrite the file.
	Permanent bool `json:"permanent,omitempty"`

	Heard time.Time `json:"heard,omitzero"`
}

// EncodeState returns s in the format of the tombstone file.
func EncodeState(s State) ([]byte, error) {
	records := []record{{Epoch: s.Epoch, Heard: s.Heard.UTC()}}
	for _, t := range s.Tombstones {
		records = append(records, record{
			Name: t.Name.Name, Prefix: t.Prefix, Epoch: t.Epoch, Lifted: t.Lifted, Made: t.Made.UTC(), Text: t.Text, Operator: t.Operator, Permanent: t.Permanent,
		})
	}
	b := []byte(fileHeader + "\n")
	for _, r := range records {
		line, err := json.Marshal(r)
		if err != nil {
			return nil, err
		}
		b = fmt.Appendf(b, "%s %s\n", checksum(line), line)
	}
	return b, nil
}

var errFormat = errors.New("not a tombstone file, or written by a newer version of ringmod")

// DecodeState parses a tombstone file. It skips corrupt lines and returns their numbers. It fails
// only if the header is wrong or the file is too large.
func DecodeState(b []byte) (s State, damaged []int, err error) {
	head, rest, _ := bytes.Cut(b, []byte("\n"))
	if string(head) != fileHeader || len(b) > maxFileSize {
		return State{}, nil, errFormat
	}
	number := 1
	for line := range bytes.Lines(rest) {
		number++
		r, err := parseRecord(line)
		switch {
		case err != nil, len(s.Tombstones) >= maxStored:
			damaged = append(damaged, number)
			continue
		case r.Name == "":
			s.Heard = r.Heard
		default:
			s.Tombstones = append(s.Tombstones, r.tombstone())
		}
		s.Epoch = max(s.Epoch, r.Epoch)
	}
	return s, damaged, nil
}

var errDamaged = errors.New("corrupt line")

func parseRecord(line []byte) (r record, err error) {
	sum, text, ok := bytes.Cut(bytes.TrimSuffix(line, []byte("\n")), []byte(" "))
	if !ok || string(sum) != checksum(text) {
		return r, errDamaged
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return r, err
	}
	for _, at := range []time.Time{r.Made, r.Heard} {
		if year := at.UTC().Year(); year < 1 || year > 9999 { // JSON cannot encode other years
			return r, errDamaged
		}
	}
	if r.Name == "" {
		return r, nil
	}
	return r, r.tombstone().check()
}

func (r record) tombstone() Tombstone {
	return Tombstone{
		Name: Name{r.Name, r.Prefix}, Epoch: r.Epoch, Lifted: r.Lifted, Text: CleanText(r.Text), Made: r.Made,
		Operator: clean(r.Operator, maxOperator), Permanent: r.Permanent,
	}
}

// File is the path of a tombstone file. If it is empty, nothing is saved.
type File string

// Load reads the file, and returns the zero State if it does not exist. If it has corrupt lines,
// Load skips them, logs an error and keeps a copy of the file with the suffix ".damaged".
func (f File) Load(log *slog.Logger) (State, error) {
	if f == "" {
		return State{}, nil
	}
	b, err := os.ReadFile(string(f))
	if errors.Is(err, fs.ErrNotExist) {
		return State{}, nil
	}
	if err != nil {
		return State{}, fmt.Errorf("reading purges: %w", err)
	}
	s, damaged, err := DecodeState(b)
	if err != nil {
		return State{}, fmt.Errorf("reading purges from %s: %w; remove the file to start without them", string(f), err)
	}
	if len(damaged) > 0 {
		s.DamagedLine = damaged[0]
		aside := string(f) + ".damaged"
		log.Error("tombstone file has corrupt lines; their purges are lost unless another node has them: check 'ringmod purge --list', and repeat missing purges", "path", string(f), "aside", aside, "lines", len(damaged))
		if err := store.ReplaceFile(aside, b); err != nil {
			log.Error("failed to keep a copy of the corrupt file", "path", aside, "err", err)
		}
	}
	// A time in the future means that the clock was set back, so replace it with the current time.
	now := time.Now()
	for i, t := range s.Tombstones {
		if t.Made.After(now) {
			s.Tombstones[i].Made = now
		}
	}
	if s.Heard.After(now) {
		s.Heard = now
	}
	return s, nil
}

// Save durably replaces the file with s.
func (f File) Save(s State) error {
	if f == "" {
		return nil
	}
	b, err := EncodeState(s)
	if err != nil {
		return err
	}
	return store.ReplaceFile(string(f), b)
}

// Restore returns a Set with the tombstones and epoch of s.
func Restore(s State) *Set {
	set := NewSet()
	_, _ = set.Merge(s.Tombstones...) // a State comes from a Set, so it fits
	set.epoch = max(set.epoch, s.Epoch)
	return set
}

func (s *Set) state() State {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := State{Epoch: s.epoch}
	for _, k := range s.all {
		state.Tombstones = append(state.Tombstones, k.Tombstone)
	}
	// Releases up to 0.9.0 read only the first MaxTombstones.
	slices.SortFunc(state.Tombstones, func(a, b Tombstone) int {
		return cmp.Or(sliceutil.TrueFirst(a.Permanent, b.Permanent), strings.Compare(a.Name.Name, b.Name.Name))
	})
	return state
}
