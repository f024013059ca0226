package recordlog

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"
	"sync/atomic"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// checkpointLines is the number of new lines after which their sightings move to the table.
	checkpointLines = 2048
	// loadLines replaces it while a long file is read, because larger batches write fewer pages.
	loadLines = 16 * checkpointLines
)

// logFile is the state of the file, which has all evidence even if the index is lost.
type logFile struct {
	name    string
	damaged atomic.Bool // a reader has found a corrupt line

	lock work.KeyLock // guards the fields below, and serializes loads and saves

	size                   int64
	lines, checkpointLines int
	used                   bool
	// intact is set if the file has everything but the unsaved statements, and no corrupt lines.
	intact bool
	failed bool // the last write failed
	// unread is set if the file exists but could not be read, so it must not be replaced.
	unread bool
}

// save writes the unsaved statements. After an error they are only in memory until the next call.
// If the table has lost rows, save first reads the file again.
func (l *Log) save(ctx context.Context) (err error) {
	f := &l.file
	release, _ := f.lock.Lock(context.WithoutCancel(ctx), "")
	defer release()
	if _, _, err = l.sightings.state(); errors.Is(err, errLoading) {
		err = l.load(ctx)
	}
	if err == nil {
		err = l.write(ctx)
	}
	if err != nil && !f.failed && ctx.Err() == nil {
		l.cfg.Logger.WarnContext(ctx, "cannot store the recorded hashes and ages, keeping them in memory", "path", f.name, "err", err)
	}
	f.failed = err != nil
	return err
}

func (l *Log) write(ctx context.Context) (err error) {
	f := &l.file
	// The rows are read first, so that the table gains nothing that the file lacks.
	rows := l.sightings.inMemory()
	e := evidence{sightings: l.sightings.take()}
	l.mu.Lock()
	used, trees := l.used, l.set.clone()
	e.trees, l.unsaved = l.unsaved, nil
	l.mu.Unlock()
	total, hasRows, _ := l.sightings.state() // rewrite checks it again

	bloated := f.lines > 2*(total.count+trees.len())+1000
	rewrite := !f.unread && (f.damaged.Swap(false) || !f.intact || bloated)
	size, lines := f.size, f.lines // rows has every sighting up to here
	switch {
	case rewrite:
		f.checkpointLines, rows = 0, l.sightings.inMemory()
		err = l.rewrite(ctx, used, trees, rows)
		size, lines = f.size, f.lines
	case e.len() > 0 || used != f.used:
		data := encode(e, used != f.used)
		err = appendToFile(f.name, data)
		f.size, f.lines = f.size+int64(len(data)), f.lines+e.len()
	}
	f.used, f.intact = used, err == nil
	checkpointDue := lines-f.checkpointLines >= checkpointLines || (rewrite && hasRows)
	if err != nil || f.unread || !checkpointDue {
		return err
	}
	return l.saveCheckpoint(checkpoint{offset: size, lines: lines, used: used, trees: trees}, rows)
}

// saveCheckpoint stores c. The rows and the table together must have all sightings before its offset.
func (l *Log) saveCheckpoint(c checkpoint, rows map[content.Key]Row) (err error) {
	if err := l.sightings.store(rows); err != nil {
		return err
	}
	if c.fingerprint, err = fingerprint(l.file.name, c.offset); err != nil {
		l.file.intact = false
		return err
	}
	l.file.checkpointLines = c.lines
	return l.cfg.Tables.Apply(table.Put(checkpointTable, checkpointKey, c.encode()))
}

// rewrite replaces the file with the observations, the table and the rows in memory.
func (l *Log) rewrite(ctx context.Context, used bool, trees *set, rows map[content.Key]Row) error {
	f := &l.file
	return sysfile.FillAtomic(f.name, 0o600, func(to io.Writer) error {
		w := bufio.NewWriter(to)
		f.size, f.lines = 0, 0
		write := func(e evidence, used bool) error {
			n, err := w.Write(encode(e, used))
			f.size, f.lines = f.size+int64(n), f.lines+e.len()
			return err
		}
		_ = write(evidence{}, used) // Flush repeats the first error
		for o := range trees.all {
			_ = write(evidence{trees: []observation{o}}, false)
		}
		var pacer work.Pacer
		err := l.sightings.eachStored(func(r Row) error {
			_ = pacer.Pause(ctx)
			if rows[r[0].Key] != nil { // a stopping node finishes without pauses
				return nil
			}
			return write(evidence{sightings: r}, false)
		})
		for _, r := range rows {
			_ = write(evidence{sightings: r}, false)
		}
		_, _, lost := l.sightings.state()
		return cmp.Or(err, lost, w.Flush())
	})
}

// load reads the checkpoint and the rest of the file.
func (l *Log) load(ctx context.Context) error {
	f := &l.file
	indexed, err := l.sightings.open()
	if err != nil {
		return err
	}
	values, err := l.cfg.Tables.Get(checkpointTable, checkpointKey)
	if err != nil {
		return err
	}
	c := decodeCheckpoint(values[0])
	l.restore(slices.Collect(c.trees.all), c.used)
	known, _, _ := l.sightings.state()
	complete := true // the file has all that is known
	if sum, err := fingerprint(f.name, c.offset); err != nil || sum != c.fingerprint || !indexed {
		c, complete = checkpoint{}, known.count == 0 && values[0] == nil
	}
	f.size, f.lines, f.checkpointLines, f.used = c.offset, c.lines, c.lines, c.used
	corrupt, err := l.readFile(ctx)
	if ctx.Err() != nil || cacheapi.ReasonOf(err) == cacheapi.Busy { // the file is not at fault
		return cmp.Or(err, ctx.Err())
	}
	readCleanly := err == nil && corrupt == 0
	f.intact = complete && !f.failed && readCleanly
	f.unread = err != nil && !errors.Is(err, fs.ErrNotExist)
	if f.unread || corrupt > 0 {
		l.cfg.Logger.WarnContext(ctx, "cannot read all recorded hashes and ages, copying them from other nodes", "path", f.name, "corrupt_lines", corrupt, "err", err)
	}
	l.sightings.setLoaded()
	return nil
}

// readFile merges the lines that follow l.file.size.
func (l *Log) readFile(ctx context.Context) (corrupt int, err error) {
	f := &l.file
	file, err := sysfile.Open(f.name)
	if err != nil {
		return 0, err
	}
	defer file.Close() //nolint:errcheck // read-only file
	for stored := f.lines; ctx.Err() == nil; {
		data, next, err := readChunk(file, f.size)
		if err != nil || next <= f.size {
			return corrupt, err
		}
		e, used, bad := decode(data)
		l.restore(e.trees, used)
		if err := l.sightings.replay(e.sightings); err != nil {
			return corrupt, err
		}
		if f.size, f.lines, f.used, corrupt = next, f.lines+e.len(), f.used || used, corrupt+bad; f.lines-stored >= loadLines {
			stored = f.lines
			_ = l.sightings.store(l.sightings.inMemory()) // on a full disk, they stay in memory
		}
	}
	return corrupt, nil
}

func (l *Log) restore(trees []observation, used bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.set.merge(trees)
	l.used = l.used || used
}
