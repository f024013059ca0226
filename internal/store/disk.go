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

	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

// format is the version of the data directory's layout. Increment it if older releases would damage
// a directory that uses the new layout.
const format = 1

// DiskConfig configures a Disk.
type DiskConfig struct {
	// Dir is the data directory, which is created if necessary. It is required.
	Dir string
	// Inspect verifies a file that has no index entry, because the index was lost or the file was
	// restored manually, and returns its Proof. If it returns an error, the file is quarantined. It
	// may seek in f but must not close it. If nil, all such files are quarantined.
	Inspect func(name string, f *os.File) (Proof, error)
	// Limit bounds the size of the data directory. The zero value means no limit.
	Limit Limit
	// Purged optionally reports whether an object or document is purged. A purged name is treated
	// as absent even if it is on disk, and storing it fails with ErrPurged. Purged is called very
	// often, sometimes with locks held, and must not call the Disk.
	Purged func(name string) bool
	// Class returns the eviction class of a module file. If nil, all module files are Public.
	Class func(name string) Class
	// NoSource means that no object could be fetched again, so only Orphaned and archived versions are evicted.
	NoSource bool
	// IgnoreFrequency orders eviction within a class by the last use alone, so that new objects always displace old ones.
	IgnoreFrequency bool
	// Archive is the URL of the archive, if any. Module files not yet passed to Disk.Archived are
	// evicted only if writes would otherwise fail, and never if they are Private.
	Archive string
	// Archiving, if set, is called when enough space can be freed only by evicting unarchived
	// files. It should request that they be archived now, and report whether eviction should wait
	// for that. It must not block.
	Archiving func() bool
	// Place assigns objects to partitions for Sums and Keys. It must always return the same result
	// for a name. If nil, no object is in a partition.
	Place Place
	// Fault optionally injects errors in simulations. It is called before each write step and
	// before the read steps "open", "check" and "pulse" (the read probe). Its error is handled like
	// one from the operating system.
	Fault func(step string) error
	// NoTimers turns off eviction and the periodic checks, for tests in which months of simulated time pass.
	NoTimers bool
	// Disposable, if set, returns the size of other files in Dir that give way to objects; see Usage.Unclaimed.
	// It must not block.
	Disposable func() int64
	// Tasks, if set, tracks the periodic tasks.
	Tasks *task.Tracker
	// Logger is optional.
	Logger *slog.Logger
}

// Disk stores objects as plain files and their metadata in one bbolt file:
//
//	<dir>/objects/<name>  objects and version lists, laid out like the go command's download
//	                      cache, so that GOPROXY=file://<dir>/objects works
//	<dir>/index.db        object entries, totals, keys by partition, use and check times,
//	                      losses, documents and feature tables
//	<dir>/index.stamp     the last transaction of the index
//	<dir>/kept/           an empty file for each version with a KeepMark
//	<dir>/quarantine/     corrupt files, up to 1 GiB, 5% of the limit or 1000 files;
//	                      the oldest are deleted first
//	<dir>/tmp/            objects being written; emptied at startup, after complete ones are committed
//	<dir>/journal/        small objects waiting to be committed
//	<dir>/hot/            the HotArea; emptied at startup
//	<dir>/format          the layout version
//	<dir>/lock            locked by the process that uses the directory
//
// Other packages keep their own files in the directory; docs/design/formats.md lists them.
//
// The object files are the source of truth. A missing or corrupt index is replaced by an empty one.
// Each file is then verified with DiskConfig.Inspect and indexed again, either when it is opened or
// by a background walk. Documents and tables are lost.
//
// Files that other programs add under objects are ignored until they are opened or the index is
// rebuilt. Empty directories are neither removed nor counted.
//
// # Size
//
// Writers reserve space within DiskConfig.Limit and get ErrFull if there is none. Above 90% of the
// limit, whole module versions are evicted until usage is down to 85%: by Class, and within a class
// the least used first. The weight of a use halves every day. Uses are counted in memory and saved
// once a minute. A version that is being written is never evicted, nor is an unarchived one with a KeepMark.
// Open files stay readable.
//
// A full or failing disk refuses writes with ErrReadOnly but still serves reads. An unreadable disk
// fails reads with ErrDead until it recovers.
type Disk struct {
	dir             string
	inspect         func(name string, f *os.File) (Proof, error)
	purged          func(name string) bool
	class           func(name string) Class
	noSource        bool
	ignoreFrequency bool
	archive         *archiveMarker // nil if there is no archive
	archiving       func() bool
	logger          *slog.Logger
	lock            *os.File
	index           *index
	dirs            *dirs
	checked         checkedFiles
	small           *smallFiles
	quarantine      quarantine
	hot             *HotArea
	temps           atomic.Uint64                           // counter for naming temporary files
	fault           atomic.Pointer[func(step string) error] // DiskConfig.Fault or a test hook; called by Disk.step

	budget          *budget
	uses            useTracker
	health          health
	unindexed       atomic.Int64 // bytes of files that an index rebuild has not reached yet
	damage          *damageLog
	repaired        atomic.Int64 // the table.Damage after which all files were indexed, or -1
	evicted         [numClasses]evictedCount
	retained        atomic.Pointer[retainedSize]
	unevictable     atomic.Int64                   // bytes in use that the last pass could not have freed; 0 if it found no last copy
	lastEviction    atomic.Pointer[evictionRecord] // nil before the first eviction
	recentlyEvicted evictedNames
	refetches       *refetches

	unarchived     atomic.Int64              // number of objects evicted before they were archived, excluding the Orphaned class
	lastUnarchived atomic.Pointer[time.Time] // when an object was last evicted before it was archived
	awaitingSince  time.Time                 // when writers started waiting for the archive; used only by evictLoop

	nextPass time.Time // before it, only a lack of space starts an eviction pass; used only by evictLoop

	names     work.KeyLock // per object name; held while the file and its index entry may disagree
	keepLocks work.KeyLock // per version; held while its KeepMark changes, and may be acquired while names are locked
	removing  sync.Mutex   // serializes callers that lock several names, to prevent deadlock

	rebuild   work.Signal // requests an index rebuild
	evictNow  work.Signal // requests an eviction pass
	flush     work.Signal // requests that use counts be saved to the index
	recovered work.Signal // signaled when the disk becomes writable again

	lossFound work.Signal // signaled when a Loss is recorded
	keepAdded work.Signal // signaled when a version gets a new KeepMark

	cancel  context.CancelFunc
	running sync.WaitGroup
	closing sync.Once
}

// Only the owner has access to the store's files, because they include private modules and their names.
const (
	dirMode  = 0o700
	fileMode = 0o600
)

// OpenDisk opens or creates the data directory. It fails with an error suitable for users if the
// directory is not writable, is in use by another process or was written by a newer ringmod.
func OpenDisk(cfg DiskConfig) (*Disk, error) {
	d := &Disk{
		dir: cfg.Dir, inspect: cfg.Inspect, purged: cfg.Purged, logger: cfg.Logger, class: cfg.Class, archive: newArchiveMarker(cfg.Archive), archiving: cfg.Archiving,
		dirs: newDirs(filepath.Join(cfg.Dir, "objects")), checked: newCheckedFiles(), small: newSmallFiles(), recentlyEvicted: newEvictedNames(),
		refetches:  newRefetches(),
		quarantine: quarantine{dir: filepath.Join(cfg.Dir, "quarantine"), maxBytes: maxQuarantineBytes},
		rebuild:    work.NewSignal(), evictNow: work.NewSignal(), flush: work.NewSignal(),
		lossFound: work.NewSignal(), keepAdded: work.NewSignal(), recovered: work.NewSignal(), ignoreFrequency: cfg.IgnoreFrequency, noSource: cfg.NoSource,
	}
	d.hot = newHotArea(d)
	d.budget = newBudget(cfg.Limit, d.usedBytes, func() (space, error) { return d.spaceWithout(cfg.Disposable) }, d.evictNow.Notify)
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
	ctx, cancel := context.WithCancel(task.NewContext(context.Background(), cfg.Tasks))
	d.cancel = cancel
	loops := []func(context.Context){d.rebuildLoop}
	if !cfg.NoTimers {
		loops = append(loops, d.evictLoop, d.probeLoop, d.dropOrphans)
	}
	for _, loop := range loops {
		d.running.Go(func() { task.Run(ctx, "store", loop) })
	}
	return d, nil
}

// Close stops background work, waits for index writes and unlocks the directory. Open files stay
// readable; commits in progress fail with fs.ErrClosed.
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
	if err := os.MkdirAll(d.dir, dirMode); err != nil {
		return err
	}
	if err := d.takeLock(); err != nil {
		return err
	}
	if err := d.checkFormat(); err != nil {
		return err
	}
	// Older releases left these to the umask.
	if err := sysfile.Restrict(d.dir, sysfile.Group|sysfile.Others, "objects", "quarantine", journalDir, "index.db"); err != nil {
		return err
	}
	for _, name := range []string{"objects", "quarantine"} {
		if err := os.MkdirAll(filepath.Join(d.dir, name), dirMode); err != nil {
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
	d.damage = newDamageLog(func(bucket string, cause error) {
		d.logger.Warn("index has lost records", "table", bucket, "err", cause)
		d.rebuild.Notify()
	})
	d.index, err = openIndex(filepath.Join(d.dir, "index.db"), partition, d.logger, d.damage)
	if err != nil {
		return err
	}
	d.repaired.Store(int64(d.damage.of(bucketObjects)))
	if !d.complete() {
		if hasObjects(d.dir) {
			d.repaired.Store(-1)
		}
		d.rebuild.Notify()
	}
	d.recoverTempFiles()
	for _, name := range []string{"tmp", "hot"} { // delete the previous process's leftovers
		path := filepath.Join(d.dir, name)
		if err := errors.Join(os.RemoveAll(path), os.MkdirAll(path, dirMode)); err != nil {
			return err
		}
	}
	return sysfile.SyncDir(d.dir)
}

// ErrInUse is wrapped by the error of OpenDisk when another process has locked the directory.
var ErrInUse = errors.New("in use by another process")

var (
	errNotWritable = errors.New("not writable")
	errNoDir       = errors.New("not a directory")
)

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
	f, err := sysfile.OpenFile(filepath.Join(d.dir, "lock"), os.O_CREATE|os.O_RDWR, fileMode)
	if err != nil {
		return err
	}
	d.lock = f
	ok, err := sysfile.TryLock(f)
	if errors.Is(err, errors.ErrUnsupported) { // safe to continue, because bbolt locks the index on every system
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

// ReplaceFile writes data to path atomically and durably, even across a crash.
func ReplaceFile(path string, data []byte) error {
	if err := sysfile.WriteAtomic(path, data, fileMode); err != nil {
		return err
	}
	return sysfile.SyncDir(filepath.Dir(path))
}

// step calls the fault injection hook, if there is one, before the named I/O step.
func (d *Disk) step(name string) error {
	if hook := d.fault.Load(); hook != nil {
		return (*hook)(name)
	}
	return nil
}

// createTemp creates a file in subdir.
func (d *Disk) createTemp(subdir string) (*os.File, error) {
	if err := d.step("create"); err != nil {
		return nil, err
	}
	path := filepath.Join(d.dir, subdir, strconv.FormatUint(d.temps.Add(1), 10))
	if err := os.MkdirAll(filepath.Dir(path), dirMode); err != nil { // the data directory may have been emptied externally
		return nil, err
	}
	return sysfile.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, fileMode)
}

func (d *Disk) path(op, name string) (string, error) {
	if err := checkName(op, name); err != nil {
		return "", err
	}
	local, err := filepath.Localize(name)
	if err != nil || !filepath.IsLocal(local) {
		return "", &fs.PathError{Op: op, Path: name, Err: fs.ErrInvalid}
	}
	return d.dirs.root + string(filepath.Separator) + local, nil // both parts are already clean
}
