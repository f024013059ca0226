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

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/ring"
)

const (
	pullWorkers   = 4
	urgentWorkers = 8       // additional workers for pulls that the announcing node is waiting for
	maxPulls      = 1 << 14 // maximum queued or running pulls
	pullTimeout   = 10 * time.Minute
	pullChunkSize = 64 << 10 // bytes per read, small enough to keep the rate smooth

	// While more than busyFills fills are running, a non-urgent pull waits for up to maxYield.
	busyFills         = 16
	maxYield          = 5 * time.Second
	yieldPollInterval = 100 * time.Millisecond
)

// pull is a request to copy one object from another node.
type pull struct {
	target target.Target
	digest [32]byte // expected SHA-256
	holder string
	done   chan pullResult // buffered channel for the result; nil unless Keeper.Pull created this request

	// Guarded by pulls.mu.
	urgent    bool // the holder is waiting for the copy
	started   bool
	storing   bool    // the object is being stored
	followUps []*pull // pulls of the same document to run after this one, at most one per holder
}

type pullResult struct {
	result string
	err    error
}

type pulls struct {
	rate        *rate.Limiter
	queue       chan *pull // announced objects
	urgentQueue chan *pull // urgent pulls; a pull that became urgent after it was queued is also in the normal queue
	lowPriority chan *pull // requests from Pull

	mu     sync.Mutex
	active map[string]*pull // queued or running, by target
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
	if work.TrySend(queue, item) { // or else the channel is full; an existing pull stays in p.queue
		p.active[name], item.urgent = item, urgent
	}
}

// addFollowUp schedules another pull of the same document after p, because the holder may have
// newer or different content. pulls.mu must be held.
func (p *pull) addFollowUp(next *pull) {
	if !slices.ContainsFunc(p.followUps, func(item *pull) bool { return item.holder == next.holder }) {
		p.followUps = append(p.followUps, next)
	}
}

// begin marks item as started. It reports false if item has already started, or if another pull of
// the same target is queued or running.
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
	if work.TrySend(p.queue, next) { // or else the queue is full; the document is announced again after its next fetch
		p.active[next.target.String()] = next
	}
}

func (p *pulls) has(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.active[name] != nil
}

// markStoring makes isStoring true until the pull ends, so that the object is not announced again.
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

// runPulls runs one pull at a time.
func (k *Keeper) runPulls(ctx context.Context) {
	var pacer work.Pacer
	for p := k.pulls.next(ctx); p != nil; p = k.pulls.next(ctx) {
		start := time.Now()
		k.pullOne(ctx, p)
		if k.isBulk(p) && k.cfg.Serving != nil && k.cfg.Serving() {
			_ = pacer.PauseAfter(ctx, time.Since(start))
		}
	}
}

// next waits for a pull, and returns nil if ctx ends. Announced objects take priority over requests from Pull.
func (p *pulls) next(ctx context.Context) *pull {
	select {
	case item := <-p.queue:
		return item
	default:
	}
	select {
	case <-ctx.Done():
		return nil
	case item := <-p.queue:
		return item
	case item := <-p.lowPriority:
		return item
	}
}

// isBulk reports whether p is part of a repair, a join or a drain. The replicas of a new object must keep up with the fills.
func (k *Keeper) isBulk(p *pull) bool {
	view := k.cfg.View()
	i, in := view.Find(p.holder)
	return p.done != nil || in && view.Member(i).State == ring.Leaving
}

// Pull copies an object from holder at low priority and waits for the result. It returns false and
// no error if the object is already stored or is arriving through a fill or another pull.
func (k *Keeper) Pull(ctx context.Context, t target.Target, sha256 [32]byte, holder string) (pulled bool, err error) {
	p := &pull{target: t, digest: sha256, holder: holder, done: make(chan pullResult, 1)}
	view := k.cfg.View()
	if i, in := view.Find(holder); in && view.Member(i).Region != k.cfg.Region { // a slow link must not occupy the workers
		k.pullOne(ctx, p)
		o := <-p.done
		return o.result == pulledOK, o.err
	}
	if !work.Send(ctx, k.pulls.lowPriority, p) {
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
		for waited := time.Duration(0); !p.urgent && waited < maxYield && k.node.Get().Fills() > busyFills && work.Sleep(ctx, yieldPollInterval) == nil; {
			waited += yieldPollInterval
		}
		o.result, o.err = k.pull(ctx, p)
		k.metrics.pulls.WithLabelValues(cmp.Or(o.result, pulledFailed)).Inc() // the result is empty after a panic
		if o.err != nil && ctx.Err() == nil {
			k.log.DebugContext(ctx, "replication pull failed", "key", p.target.String(), "peer", p.holder, "err", o.err)
		}
	}
	if p.done != nil {
		p.done <- o
	}
}

// Values of the "result" label of ringmod_replication_pulls_total.
const (
	pulledOK      = "ok"
	pulledSkipped = "held"    // the object was already stored or being filled
	pulledChanged = "changed" // the holder's content differs from the announced hash
	pulledFailed  = "failed"
)

var errChanged = errors.New("content differs from the announced hash")

func (k *Keeper) pull(ctx context.Context, p *pull) (result string, err error) {
	defer work.Recover(ctx, k.log, "pulling a copy", &err, "peer", p.holder)
	if k.isStoredOrFilling(ctx, p.target) || k.isIntact(ctx, p.target) {
		return pulledSkipped, nil
	}
	ctx, cancel := context.WithTimeout(ctx, pullTimeout)
	defer cancel()
	obj, err := k.cfg.Nodes.Get(ctx, p.holder, cacheapi.Request{Target: p.target, Mode: cacheapi.Peek, Hops: 1}, wire.Options{})
	if err != nil {
		return pulledFailed, err
	}
	if p.target.Kind.HasFixedContent() && obj.SHA256 != p.digest {
		obj.Body.Close()
		return pulledChanged, errChanged
	}
	obj.Body = &throttledBody{obj.Body, ctx, k, p.urgent}
	k.pulls.markStoring(p)
	if err := k.node.Get().Take(ctx, p.target, obj); err != nil {
		return pulledFailed, err
	}
	if p.target.Kind == target.List {
		if doc, err := k.cfg.Documents.Document(p.target.String()); err == nil && sha256.Sum256(doc.Body) != p.digest {
			k.announceToReplicas(p.target) // the merged list has versions that the holder's list lacks
		}
	}
	return pulledOK, nil
}

func (k *Keeper) isStoredOrFilling(ctx context.Context, t target.Target) bool {
	if !t.Kind.Immutable() {
		return false
	}
	h, err := k.node.Get().Holding(ctx, t)
	return err == nil && (h.GetCopy() != nil || h.GetFilling())
}

// isIntact reports whether t is immutable and its file can be opened. Opening verifies the file,
// drops the index entry of a missing or corrupt file, and indexes a file that has no entry.
func (k *Keeper) isIntact(ctx context.Context, t target.Target) bool {
	if !t.Kind.Immutable() {
		return false
	}
	obj, err := k.cfg.Store.Open(ctx, t.String())
	if err != nil {
		return false
	}
	obj.File.Close()
	return true
}

type throttledBody struct {
	io.ReadCloser

	ctx       context.Context //nolint:containedctx // the context of the pull
	keeper    *Keeper
	unlimited bool // exempt from the rate limit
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
