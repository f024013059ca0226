package copies

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
)

// Limits of pulls.
const (
	pullWorkers   = 4
	urgentWorkers = 8       // beside them, for what a holder waits for
	maxPulls      = 1 << 14 // that wait
	pullTimeout   = 10 * time.Minute
	pullChunkSize = 64 << 10 // bytes at a time, so that the rate is kept finely

	// While more than busyFills run, a pull waits for them, at most yieldLimit.
	busyFills         = 16
	maxYield          = 5 * time.Second
	yieldPollInterval = 100 * time.Millisecond
)

// pull is an object that was announced, or that Pull is to get.
type pull struct {
	target target.Target
	digest [32]byte // as announced
	holder string
	done   chan pullResult // of one; nil = not of Pull

	// Guarded by pulls.mu.
	urgent    bool // the holder waits for it
	started   bool
	storing   bool    // it is being stored
	followUps []*pull // of a document that was announced meanwhile, one of each holder
}

type pullResult struct {
	result string
	err    error
}

// pulls are those that wait or run.
type pulls struct {
	rate        *rate.Limiter
	queue       chan *pull // announced
	urgentQueue chan *pull // the urgent ones, which may be in queue, too
	lowPriority chan *pull // of Pull

	mu     sync.Mutex
	active map[string]*pull // by target
}

func newPulls(bytesPerSecond int64) *pulls {
	return &pulls{
		rate:  rate.NewLimiter(rate.Limit(bytesPerSecond), pullChunkSize),
		queue: make(chan *pull, maxPulls), urgentQueue: make(chan *pull, maxPulls), lowPriority: make(chan *pull), active: map[string]*pull{},
	}
}

func (p *pulls) hasRoom(n int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.active)+n <= maxPulls
}

func (p *pulls) add(item *pull, urgent bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	name, queue := item.target.String(), p.queue
	existing := p.active[name]
	switch {
	case existing != nil && !item.target.Kind.Immutable() && (existing.started || existing.holder != item.holder):
		existing.addFollowUp(item)
		return
	case existing == nil && len(p.active) >= maxPulls, existing != nil && (!urgent || existing.started || existing.urgent):
		return
	case existing != nil:
		item = existing
	}
	if urgent {
		queue = p.urgentQueue
	}
	select {
	case queue <- item:
		p.active[name], item.urgent = item, urgent
	default: // it waits, if it did; urgent ones are still in queue, too
	}
}

// later has a document pulled once more, or from another holder, which may have another one. pulls.mu is held.
func (p *pull) addFollowUp(next *pull) {
	if !slices.ContainsFunc(p.followUps, func(item *pull) bool { return item.holder == next.holder }) {
		p.followUps = append(p.followUps, next)
	}
}

// begin reports whether a pull is to be made: no other one of its object is known, and it
// was not made already.
func (p *pulls) begin(item *pull) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	name := item.target.String()
	if existing := p.active[name]; item.started || existing != nil && existing != item {
		return false
	}
	item.started, p.active[name] = true, item
	return true
}

func (p *pulls) end(item *pull) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.active, item.target.String())
	if len(item.followUps) == 0 {
		return
	}
	next := item.followUps[0]
	next.followUps = item.followUps[1:]
	select {
	case p.queue <- next:
		p.active[next.target.String()] = next
	default: // the next refresh brings it
	}
}

func (p *pulls) has(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.active[name] != nil
}

// take notes that an object is being stored, which isTaking reports until the pull ends.
func (p *pulls) markStoring(item *pull) {
	p.mu.Lock()
	defer p.mu.Unlock()
	item.storing = true
}

func (p *pulls) isStoring(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	existing := p.active[name]
	return existing != nil && existing.storing
}

// pullAll pulls one object after the other, those of Pull last.
func (k *Keeper) runPulls(ctx context.Context) {
	for {
		select {
		case p := <-k.pulls.queue:
			k.pullOne(ctx, p)
			continue
		default:
		}
		select {
		case <-ctx.Done():
			return
		case p := <-k.pulls.queue:
			k.pullOne(ctx, p)
		case p := <-k.pulls.lowPriority:
			k.pullOne(ctx, p)
		}
	}
}

func (k *Keeper) runUrgentPulls(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case p := <-k.pulls.urgentQueue:
			k.pullOne(ctx, p)
		}
	}
}

// Pull gets an object from a holder and stores it, when its turn has come, unless it is
// here by then, or comes because it was announced.
func (k *Keeper) Pull(ctx context.Context, t target.Target, sha256 [32]byte, holder string) (pulled bool, err error) {
	p := &pull{target: t, digest: sha256, holder: holder, done: make(chan pullResult, 1)}
	select {
	case k.pulls.lowPriority <- p:
	case <-ctx.Done():
		return false, ctx.Err()
	}
	select {
	case o := <-p.done:
		return o.result == pulledOK, o.err
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

func (k *Keeper) pullOne(ctx context.Context, p *pull) {
	o := pullResult{result: pulledSkipped}
	if k.pulls.begin(p) {
		defer k.pulls.end(p)
		for waited := time.Duration(0); !p.urgent && waited < maxYield && k.node.Fills() > busyFills && work.Sleep(ctx, yieldPollInterval) == nil; {
			waited += yieldPollInterval
		}
		o.result, o.err = k.pull(ctx, p)
		k.metrics.pulls.WithLabelValues(cmp.Or(o.result, pulledFailed)).Inc() // after a panic there is none
		if o.err != nil && ctx.Err() == nil {
			k.log.DebugContext(ctx, "replication pull failed", "key", p.target.String(), "peer", p.holder, "err", o.err)
		}
	}
	if p.done != nil {
		p.done <- o
	}
}

// Results of pulls, for metrics.
const (
	pulledOK      = "ok"
	pulledSkipped = "held"    // it had come meanwhile
	pulledChanged = "changed" // the holder has other bytes than were announced
	pulledFailed  = "failed"
)

var errChanged = errors.New("content differs from the announced hash")

// pull gets an object and hands it to the node.
func (k *Keeper) pull(ctx context.Context, p *pull) (result string, err error) {
	defer work.Recover(ctx, k.log, "pulling a copy", &err, "peer", p.holder)
	if k.isStoredOrFilling(ctx, p.target) || k.isIntact(ctx, p.target) {
		return pulledSkipped, nil
	}
	ctx, cancel := context.WithTimeout(ctx, pullTimeout)
	defer cancel()
	obj, err := k.cfg.Nodes.Get(ctx, p.holder, cache.Request{Target: p.target, Mode: cache.Peek, Hops: 1}, wire.Options{})
	if err != nil {
		return pulledFailed, err
	}
	if hasFixedContent(p.target.Kind) && obj.SHA256 != p.digest {
		obj.Body.Close()
		return pulledChanged, errChanged
	}
	obj.Body = &throttledBody{obj.Body, ctx, k, p.urgent}
	k.pulls.markStoring(p)
	if err := k.node.Take(ctx, p.target, obj); err != nil {
		return pulledFailed, err
	}
	if p.target.Kind == target.List {
		if doc, err := k.cfg.Documents.Document(p.target.String()); err == nil && sha256.Sum256(doc.Body) != p.digest {
			k.announceToReplicas(p.target) // it has versions that the holder's lacks
		}
	}
	return pulledOK, nil
}

// isHere reports whether an object has come, or comes, by another way.
func (k *Keeper) isStoredOrFilling(ctx context.Context, t target.Target) bool {
	if !t.Kind.Immutable() {
		return false
	}
	h, err := k.node.Holding(ctx, t)
	return err == nil && (h.GetCopy() != nil || h.GetFilling())
}

// isIntact reports whether an object's file can be opened. Opening verifies the file, drops the
// index entry of a missing or corrupt one, and adopts one that has no entry.
func (k *Keeper) isIntact(ctx context.Context, t target.Target) bool {
	if !t.Kind.Immutable() {
		return false
	}
	obj, err := k.cfg.Store.Open(store.Unused(ctx), t.String())
	if err != nil {
		return false
	}
	obj.File.Close()
	return true
}

// fixed reports whether two copies of a target must have the same bytes. The answer to
// a lookup holds the tree head of its time.
func hasFixedContent(kind target.Kind) bool { return kind.Immutable() && kind != target.SumdbLookup }

// paced is a body that is read no faster than the rate allows.
type throttledBody struct {
	io.ReadCloser

	ctx       context.Context //nolint:containedctx // of the pull
	keeper    *Keeper
	unlimited bool // of the rate
}

// Read implements io.Reader.
func (b *throttledBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p[:min(len(p), pullChunkSize)])
	b.keeper.metrics.bytes.Add(float64(n))
	if !b.unlimited {
		if waitErr := b.keeper.pulls.rate.WaitN(b.ctx, n); waitErr != nil {
			return n, waitErr
		}
	}
	return n, err
}
