package sim

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
)

// faultKind is a way in which the archive fails.
type faultKind uint8

const (
	faultError        faultKind = iota // calls fail
	faultSlow                          // calls succeed after a delay
	faultWriteError                    // writes and deletes fail, reads succeed
	faultLostResponse                  // writes and deletes take effect and return an error
	faultRefuseDelete                  // deletes fail
	faultShortBody                     // bodies and listings end early
	faultUnmounted                     // an empty directory takes the place of the store
)

// String implements fmt.Stringer.
func (k faultKind) String() string {
	return [...]string{"errors", "slow responses", "write errors", "lost write responses", "refused deletes", "short bodies", "unmounted"}[k]
}

// archiveFault is a fault and the calls that it affects.
type archiveFault struct {
	kind   faultKind
	node   string        // if empty, all nodes
	prefix string        // object name prefix; if empty, all objects
	calls  int           // number of calls after which the fault ends; 0 means no limit
	delay  time.Duration // latency of faultSlow
}

// operation is a class of calls to the store.
type operation uint8

const (
	opRead operation = iota
	opWrite
	opDelete
)

func (f *archiveFault) affects(node string, op operation, name string) bool {
	if f.node != "" && f.node != node || !strings.HasPrefix(name, f.prefix) {
		return false
	}
	switch f.kind {
	case faultWriteError, faultLostResponse:
		return op != opRead
	case faultRefuseDelete:
		return op == opDelete
	case faultShortBody:
		return op == opRead
	default:
		return true
	}
}

// object is a stored file.
type object struct {
	data      []byte
	modified  time.Time
	truncated bool // readers see the first half as the whole file
}

func (o *object) visible() []byte {
	if o.truncated {
		return o.data[:len(o.data)/2]
	}
	return o.data
}

func (o *object) info(name string) archive.Info {
	return archive.Info{Name: name, Size: int64(len(o.visible())), Modified: o.modified}
}

// memoryArchive is the archive that all nodes share. It records its contents in the ledger.
type memoryArchive struct {
	ledger *ledger

	mu         sync.Mutex // guards the following fields
	objects    map[string]*object
	mountPoint map[string]*object // used instead of a.objects while the store is unmounted
	faults     []*archiveFault
}

func newMemoryArchive(l *ledger) *memoryArchive {
	return &memoryArchive{ledger: l, objects: map[string]*object{}, mountPoint: map[string]*object{}}
}

// inject starts a fault.
func (a *memoryArchive) inject(f *archiveFault) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.faults = append(a.faults, f)
	a.recordHealth()
}

// clear ends a fault.
func (a *memoryArchive) clear(f *archiveFault) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.clearLocked(f)
}

func (a *memoryArchive) clearLocked(f *archiveFault) {
	a.faults = slices.DeleteFunc(a.faults, func(other *archiveFault) bool { return other == f })
	a.recordHealth()
}

// truncate makes the matching objects appear truncated. If truncated is false, it restores them
// instead, as an operator would from a backup.
func (a *memoryArchive) truncate(match func(name string) bool, truncated bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for name, o := range a.objects {
		if match(name) {
			o.truncated = truncated
		}
	}
	a.recordHealth()
}

// heal ends all faults.
func (a *memoryArchive) heal() {
	a.mu.Lock()
	a.faults = nil
	a.mu.Unlock()
	a.truncate(func(string) bool { return true }, false)
}

func (a *memoryArchive) recordHealth() {
	damaged := slices.ContainsFunc(slices.Collect(maps.Values(a.objects)), func(o *object) bool { return o.truncated })
	a.ledger.record(func() { a.ledger.archiveFaults.set(damaged || len(a.faults) > 0) })
}

// seed stores a file as if an earlier cluster had archived it.
func (a *memoryArchive) seed(name string, data []byte) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.put(effects{}, name, data)
}

// effects are the faults that apply to one call.
type effects struct {
	delay                          time.Duration
	failed, lost, short, unmounted bool
}

func (a *memoryArchive) effectsOn(node string, op operation, name string) (e effects) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, f := range slices.Clone(a.faults) {
		if !f.affects(node, op, name) {
			continue
		}
		switch f.kind {
		case faultError, faultWriteError, faultRefuseDelete:
			e.failed = true
		case faultSlow:
			e.delay = max(e.delay, f.delay)
		case faultLostResponse:
			e.lost = true
		case faultShortBody:
			e.short = true
		case faultUnmounted:
			e.unmounted = true
		}
		if f.calls--; f.calls == 0 {
			a.clearLocked(f)
		}
	}
	return e
}

// view returns the objects that are visible to a call with the given effects. a.mu must be held.
func (a *memoryArchive) view(e effects) map[string]*object {
	if e.unmounted {
		return a.mountPoint
	}
	return a.objects
}

// put stores an object, or removes it if data is nil. The caller holds mu.
func (a *memoryArchive) put(e effects, name string, data []byte) {
	if data == nil {
		delete(a.view(e), name)
	} else {
		a.view(e)[name] = &object{data: data, modified: time.Now()}
	}
	if !e.unmounted {
		a.ledger.recordArchiveWrite(name, data)
	}
}

// archiveLatency is the duration of a healthy call.
const archiveLatency = 5 * time.Millisecond

var (
	errSlowDown     = errors.New("503 SlowDown")
	errAbandoned    = errors.New("the request was abandoned")
	errLostResponse = errors.New("connection reset before the response")
)

// archiveClient is one process's archive.Store, backed by the shared memoryArchive.
type archiveClient struct {
	*memoryArchive

	node  string
	pause func(context.Context, time.Duration) error // sleeps for the duration, and then until the process is no longer frozen
}

// begin simulates sending a request to the store. A slow call spends half of its delay here and
// half in c.respond, so that a response can be out of date when it arrives.
func (c archiveClient) begin(ctx context.Context, op operation, name string) (effects, error) {
	e := c.effectsOn(c.node, op, name)
	if err := c.pause(ctx, archiveLatency+e.delay/2); err != nil {
		return e, errors.Join(ctx.Err(), errAbandoned)
	}
	if e.failed {
		return e, errSlowDown
	}
	return e, nil
}

// respond simulates the delay or loss of the response to a request that has taken effect.
func (c archiveClient) respond(ctx context.Context, e effects) error {
	if e.delay > 0 && c.pause(ctx, e.delay/2) != nil {
		return errors.Join(ctx.Err(), errAbandoned)
	}
	if e.lost {
		return errLostResponse
	}
	return nil
}

// Open implements archive.Store.
func (c archiveClient) Open(ctx context.Context, name string) (*archive.Object, error) {
	e, err := c.begin(ctx, opRead, name)
	if err != nil {
		return nil, err
	}
	file, err := c.open(e, name)
	if err := c.respond(ctx, e); err != nil {
		return nil, err
	}
	return file, err
}

func (a *memoryArchive) open(e effects, name string) (*archive.Object, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	o := a.view(e)[name]
	if !e.unmounted && (o == nil || len(o.data) == 0) { // an empty version list also counts as a miss, because it means that no version exists
		a.ledger.recordMiss(a.ledger.archiveMisses, name)
	}
	if o == nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	data := o.visible()
	var body io.Reader = bytes.NewReader(data)
	if e.short {
		body = io.MultiReader(bytes.NewReader(data[:len(data)/2]), failingReader{})
	}
	return &archive.Object{Info: o.info(name), Body: io.NopCloser(body)}, nil
}

type failingReader struct{}

// Read implements io.Reader.
func (failingReader) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }

// Create implements archive.Store.
func (c archiveClient) Create(ctx context.Context, name string, content *io.SectionReader) (*archive.Info, error) {
	data := make([]byte, content.Size())
	if _, err := io.ReadFull(io.NewSectionReader(content, 0, content.Size()), data); err != nil {
		return nil, err
	}
	e, err := c.begin(ctx, opWrite, name)
	if err != nil {
		return nil, err
	}
	var existing *archive.Info
	c.mu.Lock()
	if o := c.view(e)[name]; o != nil {
		existing = new(o.info(name))
	} else {
		c.put(e, name, data)
	}
	c.mu.Unlock()
	if err := c.respond(ctx, e); err != nil {
		return nil, err
	}
	return existing, nil
}

// Update implements archive.Store. It calls the change function without holding the lock, because
// that function may call the store.
func (c archiveClient) Update(ctx context.Context, name string, change func(old []byte) []byte) error {
	for {
		e, err := c.begin(ctx, opWrite, name)
		if err != nil {
			return err
		}
		c.mu.Lock()
		before := c.view(e)[name]
		var old []byte
		if before != nil {
			old = bytes.Clone(before.visible())
		}
		c.mu.Unlock()
		data := change(old)
		if before == nil && data == nil || before != nil && bytes.Equal(data, old) {
			return nil
		}
		if c.swap(e, name, before, append([]byte{}, data...)) {
			return c.respond(ctx, e)
		}
	}
}

// swap is a compare-and-swap: it stores the data only if the current object is still the one that
// the caller read, and reports whether it did.
func (a *memoryArchive) swap(e effects, name string, before *object, data []byte) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.view(e)[name] != before {
		return false
	}
	a.put(e, name, data)
	return true
}

// Remove implements archive.Store.
func (c archiveClient) Remove(ctx context.Context, name string) error {
	e, err := c.begin(ctx, opDelete, name)
	if err != nil {
		return err
	}
	c.mu.Lock()
	c.put(e, name, nil)
	c.mu.Unlock()
	return c.respond(ctx, e)
}

// List implements archive.Store.
func (c archiveClient) List(ctx context.Context, prefix, after string) iter.Seq2[archive.Info, error] {
	return func(yield func(archive.Info, error) bool) {
		e, err := c.begin(ctx, opRead, prefix)
		if err != nil {
			yield(archive.Info{}, err)
			return
		}
		found := c.list(e, prefix, after)
		if err := c.respond(ctx, e); err != nil {
			yield(archive.Info{}, err)
			return
		}
		if e.short {
			found = found[:len(found)/2]
		}
		for _, info := range found {
			if !yield(info, nil) {
				return
			}
		}
		if e.short {
			yield(archive.Info{}, io.ErrUnexpectedEOF)
		}
	}
}

func (a *memoryArchive) list(e effects, prefix, after string) (found []archive.Info) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for name, o := range a.view(e) {
		if strings.HasPrefix(name, prefix) && name > after && !strings.HasPrefix(name, ".") {
			found = append(found, o.info(name))
		}
	}
	slices.SortFunc(found, func(a, b archive.Info) int { return strings.Compare(a.Name, b.Name) })
	return found
}
