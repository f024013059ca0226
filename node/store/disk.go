package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/ringmod/ringmod/internal/sysfile"
	"github.com/ringmod/ringmod/internal/work"
)

// format is the number of the layout below the data directory. Raise it when
// an older ringmod would harm what is there.
const format = 1

// DiskConfig says where a Disk is and how it judges files.
type DiskConfig struct {
	// Dir is the data directory; made when missing. Required.
	Dir string
	// Inspect checks the content of a file that has no index entry (index lost,
	// file restored by hand) and returns what is known of it then. An error
	// means that the content is wrong: the file is set aside. It may move f's
	// offset and must not close it. nil accepts nothing.
	Inspect func(name string, f *os.File) (Proof, error)
	// Limit is how much the folder may take; none where it is zero.
	Limit Limit
	// Purged tells which objects and documents must not be here; nil: there are none.
	// They are absent, whatever is on the disk, and are not stored (ErrPurged). It is
	// asked very often, also with locks held, and must not use the Disk.
	Purged func(name string) bool
	// Class says what an object of a module version is worth when room is needed; nil:
	// all are Public.
	Class func(name string) Class
	// Archive is the URL of the archive; "": there is none. What it does not have yet (Archived)
	// is evicted last, when nothing could be written else, and never if it is Private.
	Archive string
	// Archiving is called when unarchived files are in the way of eviction. It asks for them to be
	// archived now and reports whether that is worth waiting for. It must not block. nil: never.
	Archiving func() bool
	// Place tells where objects belong, for Sums and Keys; nil: nowhere. It must always
	// say the same of a name.
	Place Place
	// Fault is asked before each step of writing, and before a read ("open", "check", "pulse"):
	// what it returns is as if the operating system had. For simulations; nil: none.
	Fault func(step string) error
	// Logger takes what an operator should know; nil = silent.
	Logger *slog.Logger
}

// Disk keeps objects as plain files and everything else in one bbolt file:
//
//	<dir>/objects/<name>  the objects, in the layout of the go command's download cache:
//	                      GOPROXY=file://<dir>/objects works, lists included
//	<dir>/index.db        entries of the objects, their number and bytes, their keys by
//	                      partition, when their versions were used and they were checked, what
//	                      was lost, the documents, and the tables of features
//	<dir>/quarantine/     bad copies, at most 1 GiB, a 20th of the limit or 1000 files, the
//	                      oldest go first
//	<dir>/tmp/            objects being written, emptied at start, when those that are whole are stored
//	<dir>/journal/        small objects that wait to be stored
//	<dir>/hot/            the HotArea, emptied at start
//	<dir>/format          number of this layout
//	<dir>/lock            locked by the process that uses the directory
//
// The files are what counts. An index that is missing or damaged is replaced by an
// empty one, and the objects come back into it as they are asked for or
// found by a walk in the background, after DiskConfig.Inspect has passed them. Its
// documents and tables are lost.
//
// What is made outside ringmod below objects is left alone until its name is asked
// for or the index is rebuilt. Empty folders stay, and count for nothing.
//
// # Size
//
// What is about to be written is reserved within DiskConfig.Limit; what has no room
// is an ErrFull. Above 90 % of the limit module versions are evicted, all objects of one
// together, until 85 % are left: by class, and in a class those that were used least, a
// use counting half for each day that it lies back. Uses are kept in memory and written
// once a minute. What is being written is never evicted; a reader keeps the file that it has open.
//
// A disk that is full or failing takes nothing more (ErrReadOnly) but goes on serving. One
// that cannot be read is asked for nothing until it can (ErrDead).
type Disk struct {
	dir        string
	inspect    func(name string, f *os.File) (Proof, error)
	purged     func(name string) bool
	class      func(name string) Class
	archive    *archiveMarker // nil: there is none
	archiving  func() bool
	logger     *slog.Logger
	lock       *os.File
	index      *index
	dirs       *dirs
	checked    checkedFiles
	small      *smallFiles
	buffers    buffers
	quarantine quarantine
	hot        *HotArea
	temps      atomic.Uint64                           // number of temporary files made
	fault      atomic.Pointer[func(step string) error] // tests stop a commit here, and count checks

	budget          *budget
	uses            useTracker
	health          health
	unindexed       atomic.Int64 // bytes of objects that a lost index does not know yet
	evicted         [numClasses]evictedCount
	lastEviction    atomic.Pointer[evictionRecord] // of what was evicted last; nil: nothing was
	recentlyEvicted evictedNames

	unarchived     atomic.Int64              // objects evicted before they were archived
	lastUnarchived atomic.Pointer[time.Time] // when that last happened
	awaitingSince  time.Time                 // since when writers have waited for the archive; used by evictions only

	names    work.KeyLock // by name: held while its file and entry may disagree
	removing sync.Mutex   // held while several names are locked

	// Requests to the goroutines below.
	rebuild   work.Signal // a walk through the objects
	evictNow  work.Signal // eviction
	flush     work.Signal // uses to be written
	recovered work.Signal // the disk takes new objects again

	lossFound work.Signal // a copy was bad

	cancel  context.CancelFunc
	running sync.WaitGroup
	closing sync.Once
}

// OpenDisk opens the data directory, or makes it. Its errors are made for the
// terminal: the directory cannot be written, is used by another process or was
// written by a newer ringmod.
func OpenDisk(cfg DiskConfig) (*Disk, error) {
	d := &Disk{
		dir: cfg.Dir, inspect: cfg.Inspect, purged: cfg.Purged, logger: cfg.Logger, class: cfg.Class, archive: newArchiveMarker(cfg.Archive), archiving: cfg.Archiving,
		dirs: newDirs(filepath.Join(cfg.Dir, "objects")), checked: newCheckedFiles(), small: newSmallFiles(), recentlyEvicted: newEvictedNames(),
		quarantine: quarantine{dir: filepath.Join(cfg.Dir, "quarantine"), maxBytes: maxQuarantineBytes},
		rebuild:    work.NewSignal(), evictNow: work.NewSignal(), flush: work.NewSignal(),
		lossFound: work.NewSignal(), recovered: work.NewSignal(),
	}
	d.hot = newHotArea(d)
	d.budget = newBudget(cfg.Limit, d.usedBytes, d.space, d.evictNow.Notify)
	d.uses.flush = d.flush.Notify
	if cfg.Fault != nil {
		d.fault.Store(&cfg.Fault)
	}
	if d.class == nil {
		d.class = func(string) Class { return Public }
	}
	if d.purged == nil {
		d.purged = func(string) bool { return false }
	}
	d.logger = cmp.Or(d.logger, slog.New(slog.DiscardHandler))
	if err := d.open(cfg.Place); err != nil {
		if d.lock != nil {
			d.lock.Close() //nolint:errcheck // nothing was written to it
		}
		return nil, fmt.Errorf("opening data directory %s: %w", d.dir, explain(err))
	}
	if d.budget.capacity() <= 0 {
		_ = d.checkWriteError(errCrowdedOut)
	} else if problem := d.Trouble(); problem != "" {
		d.logger.Warn("low disk space for the cache", "err", problem)
	}
	ctx, cancel := context.WithCancel(context.Background())
	d.cancel = cancel
	for _, task := range []func(context.Context){d.rebuildLoop, d.evictLoop, d.probeLoop, d.dropOrphans} {
		d.running.Go(func() { task(ctx) })
	}
	return d, nil
}

// Close stops the work in the background, waits for writes to the index and lets the directory go.
// Files that were handed out stay open; commits under way fail with fs.ErrClosed.
func (d *Disk) Close() error {
	var err error
	d.closing.Do(func() {
		d.cancel()
		d.running.Wait()
		err = errors.Join(d.index.close(), sysfile.Unlock(d.lock), d.lock.Close())
	})
	return err
}

func (d *Disk) open(partition Place) error {
	if err := os.MkdirAll(d.dir, 0o777); err != nil {
		return err
	}
	if err := d.takeLock(); err != nil {
		return err
	}
	if err := d.checkFormat(); err != nil {
		return err
	}
	for _, name := range []string{"objects", "quarantine"} {
		if err := os.MkdirAll(filepath.Join(d.dir, name), 0o777); err != nil {
			return err
		}
	}
	if d.budget.limit != (Limit{}) {
		d.quarantine.maxBytes = min(maxQuarantineBytes, max(0, d.budget.configuredLimit()/20))
	}
	if err := d.quarantine.remove(func(string) bool { return false }); err != nil {
		return err
	}
	var err error
	d.index, err = openIndex(filepath.Join(d.dir, "index.db"), partition, d.logger, d.rebuild.Notify)
	if err != nil {
		return err
	}
	if !d.complete() {
		d.rebuild.Notify()
	}
	d.recoverTempFiles()
	for _, name := range []string{"tmp", "hot"} { // what an earlier process has left
		path := filepath.Join(d.dir, name)
		if err := errors.Join(os.RemoveAll(path), os.MkdirAll(path, 0o777)); err != nil {
			return err
		}
	}
	return sysfile.SyncFolder(d.dir)
}

// ErrInUse is wrapped by the error of OpenDisk when another process has locked the directory.
var ErrInUse = errors.New("in use by another process")

var (
	errNotWritable = errors.New("not writable")
	errNoDir       = errors.New("not a directory")
)

// explain puts the usual reasons in words and keeps the cause.
func explain(err error) error {
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return ErrInUse
	case errors.Is(err, syscall.ENOTDIR):
		return fmt.Errorf("%w: %w", errNoDir, err)
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return fmt.Errorf("%w: %w", errNotWritable, err)
	default:
		return err
	}
}

func (d *Disk) takeLock() error {
	f, err := sysfile.OpenFile(filepath.Join(d.dir, "lock"), os.O_CREATE|os.O_RDWR, 0o666)
	if err != nil {
		return err
	}
	d.lock = f
	ok, err := sysfile.TryLock(f)
	if errors.Is(err, errors.ErrUnsupported) { // bbolt locks the index on every system
		return nil
	}
	if err != nil {
		return fmt.Errorf("locking: %w", err)
	}
	if !ok {
		return ErrInUse
	}
	return nil
}

func (d *Disk) checkFormat() error {
	path := filepath.Join(d.dir, "format")
	b, err := sysfile.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return ReplaceFile(path, fmt.Appendln(nil, format))
	}
	if err != nil {
		return err
	}
	n, err := strconv.Atoi(strings.TrimSpace(string(b)))
	switch {
	case err != nil || n < 1:
		return fmt.Errorf("the file named format contains %.20q, not a number; if this is a ringmod data directory, write %d to that file", b, format)
	case n > format:
		return fmt.Errorf("written by a newer version (format %d, this version supports %d); upgrade or choose another directory", n, format)
	default:
		return nil
	}
}

// ReplaceFile makes data the content of the file at path, durably: after a crash it has
// this content or the one before.
func ReplaceFile(path string, data []byte) error {
	if err := sysfile.WriteAtomic(path, data, 0o644); err != nil {
		return err
	}
	return sysfile.SyncFolder(filepath.Dir(path))
}

// step is called before each thing that can fail.
func (d *Disk) step(name string) error {
	if hook := d.fault.Load(); hook != nil {
		return (*hook)(name)
	}
	return nil
}

// createTemp makes a file in a folder of the data directory. Its mode lets others read the object later.
func (d *Disk) createTemp(subdir string) (*os.File, error) {
	if err := d.step("create"); err != nil {
		return nil, err
	}
	path := filepath.Join(d.dir, subdir, strconv.FormatUint(d.temps.Add(1), 10))
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil { // the data directory may have been emptied by hand
		return nil, err
	}
	return sysfile.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o666)
}

// path returns the file of an object.
func (d *Disk) path(op, name string) (string, error) {
	if err := checkName(op, name); err != nil {
		return "", err
	}
	local, err := filepath.Localize(name)
	if err != nil || !filepath.IsLocal(local) {
		return "", &fs.PathError{Op: op, Path: name, Err: fs.ErrInvalid}
	}
	return filepath.Join(d.dirs.root, local), nil
}
