package baddisk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
)

// Disk is a mounted FUSE file system that can be made to fail or hang.
type Disk struct {
	Dir string // mount point

	t       testing.TB
	backing string // directory that stores the files
	fd      int    // descriptor of /dev/fuse

	mu      sync.Mutex
	writes  fault
	reads   fault
	paths   map[uint64]string // path relative to backing, by FUSE node ID
	nodes   map[string]uint64 // inverse of paths
	last    uint64            // last node ID or file handle allocated
	handles map[uint64]*os.File
}

// fault is the failure injected into a class of operations. The zero value means none.
type fault struct {
	errno syscall.Errno
	until chan struct{} // if not nil, operations block until it is closed
}

// New mounts a healthy disk, and unmounts it when the test ends. If mounting fails, the test is
// skipped, except in CI, where it fails.
func New(t testing.TB) *Disk {
	t.Helper()
	d := &Disk{
		Dir: t.TempDir(), t: t, backing: t.TempDir(), paths: map[uint64]string{nodeRoot: ""}, nodes: map[string]uint64{"": nodeRoot},
		last: nodeRoot, handles: map[uint64]*os.File{},
	}
	if err := d.mount(); err != nil {
		if os.Getenv("CI") != "true" {
			t.Skipf("a disk in user space needs root: %v", err)
		}
		t.Fatal(err)
	}
	var served sync.WaitGroup
	served.Go(d.serve)
	t.Cleanup(func() {
		d.Heal()
		if err := syscall.Unmount(d.Dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
		served.Wait()
		for _, f := range d.handles {
			f.Close()
		}
	})
	return d
}

func (d *Disk) mount() error {
	var err error
	if d.fd, err = syscall.Open("/dev/fuse", syscall.O_RDWR|syscall.O_CLOEXEC, 0); err != nil {
		return err
	}
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=%d,group_id=%d,allow_other", d.fd, os.Getuid(), os.Getgid())
	if err := syscall.Mount("baddisk", d.Dir, "fuse", syscall.MS_NOSUID|syscall.MS_NODEV, options); err != nil {
		return errors.Join(err, syscall.Close(d.fd))
	}
	return nil
}

// FailWrites makes all modifying operations fail with errno. Reads succeed.
func (d *Disk) FailWrites(errno syscall.Errno) { d.setFaults(fault{errno: errno}, fault{}) }

// Fail makes reads and writes fail with errno.
func (d *Disk) Fail(errno syscall.Errno) { d.setFaults(fault{errno: errno}, fault{errno: errno}) }

// Hang blocks reads and writes until the disk is healed or given another fault. It also registers
// Heal as a test cleanup, because a process that is blocked on the disk cannot be killed.
func (d *Disk) Hang() {
	d.t.Cleanup(d.Heal)
	until := make(chan struct{})
	d.setFaults(fault{until: until}, fault{until: until})
}

// Heal ends the current fault and unblocks waiting operations.
func (d *Disk) Heal() { d.setFaults(fault{}, fault{}) }

func (d *Disk) setFaults(writes, reads fault) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.writes.until != nil {
		close(d.writes.until)
	}
	d.writes, d.reads = writes, reads
}

// applyFault blocks while the disk hangs, and returns the error to inject for op, if any.
func (d *Disk) applyFault(op uint32) error {
	d.mu.Lock()
	var f fault
	switch op {
	case opSetattr, opMkdir, opUnlink, opRmdir, opRename, opRename2, opLink, opWrite, opFsync, opFsyncdir, opCreate:
		f = d.writes
	case opLookup, opGetattr, opOpen, opRead, opOpendir, opReaddir:
		f = d.reads
	}
	d.mu.Unlock()
	if f.until != nil {
		<-f.until
	}
	if f.errno != 0 {
		return f.errno
	}
	return nil
}

// serve handles kernel requests until the file system is unmounted.
func (d *Disk) serve() {
	var running sync.WaitGroup
	defer func() {
		running.Wait() // handlers must not write replies to the descriptor after it is closed and reused
		_ = syscall.Close(d.fd)
	}()
	for {
		b := make([]byte, maxWrite+4096)
		n, err := syscall.Read(d.fd, b)
		switch {
		case errors.Is(err, syscall.EINTR), errors.Is(err, syscall.ENOENT), errors.Is(err, syscall.EAGAIN):
			continue
		case err != nil || n < headerSize:
			return
		}
		r := parse(b[:n])
		running.Go(func() { d.handle(&r) })
	}
}

func (d *Disk) handle(r *request) {
	switch r.op {
	case opForget, opBatchForget, opInterrupt:
		return // these operations have no reply
	}
	err := d.applyFault(r.op)
	var body reply
	if err == nil {
		body, err = d.do(r)
	}
	var errno syscall.Errno
	if err != nil && !errors.As(err, &errno) {
		errno = syscall.EIO
	}
	if errno != 0 {
		body = nil
	}
	out := make(reply, 0, 16+len(body))
	out.u32(uint32(16+len(body)), uint32(-int32(errno)))
	out.u64(r.unique)
	_, _ = syscall.Write(d.fd, append(out, body...)) // can fail if the requesting process has exited
}

func (d *Disk) do(r *request) (out reply, err error) {
	switch r.op {
	case opInit:
		out.u32(7, fuseMinor, r.u32(8), 0, 12|9<<16, maxWrite, 1)
		return append(out, make([]byte, 36)...), nil
	case opStatfs:
		return d.statfs()
	case opLookup:
		return d.entry(d.path(r.node, r.names(0)[0]))
	case opGetattr, opSetattr:
		return d.attr(r)
	case opOpen, opOpendir, opCreate:
		return d.open(r)
	case opRead, opWrite, opFsync, opFsyncdir, opReaddir:
		return d.handleIO(r)
	case opRelease, opReleasedir:
		return nil, d.release(r.u64(0))
	case opFlush:
		return nil, nil
	case opMkdir:
		path := d.path(r.node, r.names(8)[0])
		if err := os.Mkdir(d.backingPath(path), os.FileMode(r.u32(0)&0o777)); err != nil {
			return nil, err
		}
		return d.entry(path)
	case opUnlink, opRmdir:
		return nil, d.remove(d.path(r.node, r.names(0)[0]))
	case opRename:
		return nil, d.rename(r, 8)
	case opRename2:
		return nil, d.rename(r, 16)
	case opLink:
		path := d.path(r.node, r.names(8)[0])
		if err := os.Link(d.backingPath(d.path(r.u64(0), "")), d.backingPath(path)); err != nil {
			return nil, err
		}
		return d.entry(path)
	default:
		return nil, syscall.ENOSYS
	}
}

func (d *Disk) backingPath(path string) string { return filepath.Join(d.backing, path) }

// path joins name to the path of the given FUSE node. The result is relative to d.backing. An empty
// name yields the path of the node itself.
func (d *Disk) path(node uint64, name string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return filepath.Join(d.paths[node], name)
}

// entry returns the lookup reply for path, allocating a node ID if necessary.
func (d *Disk) entry(path string) (out reply, err error) {
	info, err := os.Lstat(d.backingPath(path))
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	node, known := d.nodes[path]
	if !known {
		d.last++
		node = d.last
		d.nodes[path], d.paths[node] = node, path
	}
	out.entry(node, info)
	return out, nil
}

func (d *Disk) attr(r *request) (out reply, err error) {
	file, f := d.backingPath(d.path(r.node, "")), (*os.File)(nil)
	if r.op == opGetattr && r.u32(0)&fhGiven != 0 {
		f = d.file(r.u64(8))
	}
	if r.op == opSetattr && r.u32(0)&setSize != 0 {
		if err := os.Truncate(file, int64(r.u64(16))); err != nil {
			return nil, err
		}
	}
	info, err := os.Lstat(file)
	if f != nil {
		info, err = f.Stat()
	}
	if err != nil {
		return nil, err
	}
	out.u64(0, 0)
	out.attr(info)
	return out, nil
}

func (d *Disk) file(handle uint64) *os.File {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.handles[handle]
}

func (d *Disk) open(r *request) (out reply, err error) {
	path, flags, mode := d.path(r.node, ""), int(r.u32(0))&^(syscall.O_APPEND|syscall.O_DIRECT|syscall.O_EXCL|syscall.O_NOFOLLOW), os.FileMode(0)
	if r.op == opCreate {
		path, flags, mode = d.path(r.node, r.names(16)[0]), flags|os.O_CREATE, os.FileMode(r.u32(4)&0o777)
	}
	f, err := os.OpenFile(d.backingPath(path), flags, mode)
	if err != nil {
		return nil, err
	}
	if r.op == opCreate {
		if out, err = d.entry(path); err != nil {
			f.Close()
			return nil, err
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.last++
	d.handles[d.last] = f
	out.opened(d.last)
	return out, nil
}

func (d *Disk) release(handle uint64) error {
	d.mu.Lock()
	f := d.handles[handle]
	delete(d.handles, handle)
	d.mu.Unlock()
	if f == nil {
		return syscall.EBADF
	}
	return f.Close()
}

func (d *Disk) handleIO(r *request) (out reply, err error) {
	f := d.file(r.u64(0))
	if f == nil {
		return nil, syscall.EBADF
	}
	switch r.op {
	case opRead:
		out = make(reply, r.u32(16))
		n, err := f.ReadAt(out, int64(r.u64(8)))
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return out[:n], err
	case opWrite:
		n, err := f.WriteAt(r.body[40:40+r.u32(16)], int64(r.u64(8)))
		out.u32(uint32(n), 0)
		return out, err
	case opReaddir:
		return d.list(f, int(r.u64(8)), int(r.u32(16)))
	default:
		return nil, f.Sync()
	}
}

// list returns the readdir reply for the directory f. The reply starts at the entry with index from
// and has at most size bytes.
func (d *Disk) list(f *os.File, from, size int) (out reply, err error) {
	all, err := os.ReadDir(f.Name())
	if err != nil {
		return nil, err
	}
	for i, e := range all[min(from, len(all)):] {
		name := e.Name()
		padded := (direntSize + len(name) + 7) &^ 7
		if len(out)+padded > size {
			break
		}
		entry := make([]byte, padded)
		binary.LittleEndian.PutUint64(entry, ^uint64(0)) // placeholder inode number
		binary.LittleEndian.PutUint64(entry[8:], uint64(from+i+1))
		binary.LittleEndian.PutUint32(entry[16:], uint32(len(name)))
		copy(entry[direntSize:], name)
		out = append(out, entry...)
	}
	return out, nil
}

func (d *Disk) remove(path string) error {
	if err := os.Remove(d.backingPath(path)); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.nodes, path)
	return nil
}

func (d *Disk) rename(r *request, at int) error {
	names := r.names(at)
	from, to := d.path(r.node, names[0]), d.path(r.u64(0), names[1])
	if err := os.Rename(d.backingPath(from), d.backingPath(to)); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if node, known := d.nodes[from]; known {
		d.nodes[to], d.paths[node] = node, to
		delete(d.nodes, from)
	}
	return nil
}

func (d *Disk) statfs() (out reply, err error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(d.backing, &st); err != nil {
		return nil, err
	}
	out.u64(st.Blocks, st.Bfree, st.Bavail, st.Files, st.Ffree)
	out.u32(uint32(st.Bsize), 255, uint32(st.Bsize), 0)
	return append(out, make([]byte, 24)...), nil
}
