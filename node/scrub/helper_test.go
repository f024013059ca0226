package scrub_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
)

func name(i int) string { return fmt.Sprintf("example.com/m%03d/@v/v1.0.0.zip", i) }

// fakeDisk is an in-memory scrub.Disk whose objects can be corrupted. Reading a MiB takes readTime.
type fakeDisk struct {
	tables tabletest.DB

	t         *testing.T
	lossFound chan struct{}

	mu            sync.Mutex
	readTime      time.Duration
	entries       map[string]store.Entry
	bytes         map[string][]byte
	checked       map[string]time.Time
	lost          map[string]store.Loss
	quarantined   map[string][]byte
	readOnly      error
	reads         []string // names in the order in which they were checked
	checks        int      // number of running checks
	maxChecks     int      // the test fails if more checks than this run concurrently
	totalReadTime time.Duration
	failing       map[string]bool // objects that cannot be opened
}

func newFakeDisk(t *testing.T) *fakeDisk {
	t.Helper()
	return &fakeDisk{
		t: t, lossFound: make(chan struct{}, 1), readTime: 10 * time.Millisecond, maxChecks: 1, entries: map[string]store.Entry{}, bytes: map[string][]byte{},
		checked: map[string]time.Time{}, lost: map[string]store.Loss{}, quarantined: map[string][]byte{}, failing: map[string]bool{},
	}
}

const chunk = 1 << 20

// put stores data. Like store.Disk, it refuses to replace a lost object with different content.
func (d *fakeDisk) put(name string, data []byte, p store.Proof) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if old, ok := d.bytes[name]; ok && !bytes.Equal(old, data) {
		d.quarantined[name] = old
	}
	sum := sha256.Sum256(data)
	if l, ok := d.lost[name]; ok && l.SHA256 != sum {
		return store.ErrDiffers
	}
	if d.readOnly != nil {
		return store.ErrReadOnly
	}
	delete(d.lost, name)
	d.bytes[name] = data
	d.entries[name] = store.Entry{Name: name, Size: int64(len(data)), SHA256: sum, Proof: p, Stored: time.Now()}
	return nil
}

// corrupt flips one bit of an object.
func (d *fakeDisk) corrupt(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.bytes[name] = bytes.Clone(d.bytes[name])
	d.bytes[name][len(d.bytes[name])/2] ^= 1
}

// setFaults makes ReadOnly return the given error or nil, and makes the named objects fail to open.
func (d *fakeDisk) setFaults(readOnly error, names ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.readOnly = readOnly
	for _, name := range names {
		d.failing[name] = true
	}
}

// checkedNames returns the names passed to Check so far.
func (d *fakeDisk) checkedNames() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.reads)
}

func (d *fakeDisk) timeSpentReading() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.totalReadTime
}

func (d *fakeDisk) Tables() table.DB { return &d.tables }

func (d *fakeDisk) CheckTimes(_ store.CheckKind, _, _ string, _ int) (page []store.Stale, next string, _ error) {
	all, err := d.Unchecked(context.Background(), time.Now().AddDate(100, 0, 0), math.MaxInt)
	return all.Oldest, "", err
}

func (d *fakeDisk) Unchecked(_ context.Context, before time.Time, limit int) (b store.Backlog, _ error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for name, e := range d.entries {
		s := store.Stale{Entry: e, Checked: e.Stored}
		if at := d.checked[name]; at.After(s.Checked) {
			s.Checked = at
		}
		if s.Checked.Before(before) {
			b.Objects, b.Bytes, b.Oldest = b.Objects+1, b.Bytes+e.Size, append(b.Oldest, s)
		}
	}
	slices.SortFunc(b.Oldest, func(x, y store.Stale) int { return cmp.Or(x.Checked.Compare(y.Checked), cmp.Compare(x.Name, y.Name)) })
	b.Oldest = b.Oldest[:min(len(b.Oldest), limit)]
	return b, nil
}

func (d *fakeDisk) Check(ctx context.Context, name string, pace func(int, time.Duration) error) error {
	d.mu.Lock()
	data, entry, failing := d.bytes[name], d.entries[name], d.failing[name]
	if d.checks++; d.checks > d.maxChecks {
		d.t.Errorf("%d checks at once, want at most %d", d.checks, d.maxChecks)
	}
	d.reads = append(d.reads, name)
	d.mu.Unlock()
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.checks--
	}()
	if failing {
		return errors.New("too many open files")
	}
	if data == nil {
		return fs.ErrNotExist
	}
	for part := range slices.Chunk(data, chunk) {
		took := d.readTime * time.Duration(len(part)) / (1 << 20)
		time.Sleep(took)
		d.mu.Lock()
		d.totalReadTime += took
		d.mu.Unlock()
		if err := pace(len(part), took); err != nil {
			return err
		}
	}
	if sha256.Sum256(data) != entry.SHA256 {
		d.quarantine(name, true)
		return &store.CorruptError{Name: name, Err: errors.New("wrong checksum")}
	}
	return ctx.Err()
}

func (d *fakeDisk) quarantine(name string, recordLoss bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.quarantined[name] = d.bytes[name]
	if recordLoss {
		d.lost[name] = store.Loss{Entry: d.entries[name], Found: time.Now()}
		select {
		case d.lossFound <- struct{}{}:
		default:
		}
	}
	delete(d.entries, name)
	delete(d.bytes, name)
}

func (d *fakeDisk) Checked(at time.Time, names ...string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, name := range names {
		if d.readOnly == nil {
			d.checked[name] = at
		}
	}
	return nil
}

func (d *fakeDisk) Lost(name string) (store.Loss, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if l, ok := d.lost[name]; ok {
		return l, nil
	}
	return store.Loss{}, fs.ErrNotExist
}

func (d *fakeDisk) Losses(from string, limit int) (all []store.Loss, next string, _ error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for name, l := range d.lost {
		if name >= from {
			all = append(all, l)
		}
	}
	slices.SortFunc(all, func(a, b store.Loss) int { return cmp.Compare(a.Name, b.Name) })
	if len(all) > limit {
		return all[:limit], all[limit].Name, nil
	}
	return all, "", nil
}

func (d *fakeDisk) LossNews() <-chan struct{} { return d.lossFound }

func (d *fakeDisk) Forget(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.lost, name)
	return nil
}

func (d *fakeDisk) Stat(name string) (store.Entry, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e, ok := d.entries[name]; ok {
		return e, nil
	}
	return store.Entry{}, fs.ErrNotExist
}

func (d *fakeDisk) ReadOnly() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.readOnly
}

func (d *fakeDisk) SetAside(_ context.Context, name string, _ error) error {
	d.quarantine(name, false)
	return nil
}
