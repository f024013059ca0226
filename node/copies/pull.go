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
	pullers   = 4
	hurriers  = 8       // beside them, for what a holder waits for
	maxPulls  = 1 << 14 // that wait
	pullLimit = 10 * time.Minute
	pullRead  = 64 << 10 // bytes at a time, so that the rate is kept finely

	// While more than busyFills run, a pull waits for them, at most yieldLimit.
	busyFills  = 16
	yieldLimit = 5 * time.Second
	yieldPause = 100 * time.Millisecond
)

// pull is an object that was announced, or that Pull is to get.
type pull struct {
	target target.Target
	digest [32]byte // as announced
	holder string
	done   chan outcome // of one; nil = not of Pull

	// Guarded by pulls.mu.
	urgent bool // the holder waits for it
	begun  bool
	taking bool    // it is being stored
	then   []*pull // of a document that was announced meanwhile, one of each holder
}

type outcome struct {
	result string
	err    error
}

// pulls are those that wait or run.
type pulls struct {
	rate  *rate.Limiter
	queue chan *pull // announced
	soon  chan *pull // the urgent ones, which may be in queue, too
	later chan *pull // of Pull

	mu    sync.Mutex
	known map[string]*pull // by target
}

func newPulls(bytesPerSecond int64) *pulls {
	return &pulls{
		rate:  rate.NewLimiter(rate.Limit(bytesPerSecond), pullRead),
		queue: make(chan *pull, maxPulls), soon: make(chan *pull, maxPulls), later: make(chan *pull), known: map[string]*pull{},
	}
}

func (p *pulls) hasRoom(n int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.known)+n <= maxPulls
}

func (p *pulls) add(each *pull, urgent bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	name, queue := each.target.String(), p.queue
	known := p.known[name]
	switch {
	case known != nil && !each.target.Kind.Immutable() && (known.begun || known.holder != each.holder):
		known.later(each)
		return
	case known == nil && len(p.known) >= maxPulls, known != nil && (!urgent || known.begun || known.urgent):
		return
	case known != nil:
		each = known
	}
	if urgent {
		queue = p.soon
	}
	select {
	case queue <- each:
		p.known[name], each.urgent = each, urgent
	default: // it waits, if it did; urgent ones are still in queue, too
	}
}

// later has a document pulled once more, or from another holder, which may have another one. pulls.mu is held.
func (p *pull) later(next *pull) {
	if !slices.ContainsFunc(p.then, func(each *pull) bool { return each.holder == next.holder }) {
		p.then = append(p.then, next)
	}
}

// begin reports whether a pull is to be made: no other one of its object is known, and it
// was not made already.
func (p *pulls) begin(each *pull) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	name := each.target.String()
	if known := p.known[name]; each.begun || known != nil && known != each {
		return false
	}
	each.begun, p.known[name] = true, each
	return true
}

func (p *pulls) end(each *pull) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.known, each.target.String())
	if len(each.then) == 0 {
		return
	}
	next := each.then[0]
	next.then = each.then[1:]
	select {
	case p.queue <- next:
		p.known[next.target.String()] = next
	default: // the next refresh brings it
	}
}

func (p *pulls) has(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.known[name] != nil
}

// take notes that an object is being stored, which isTaking reports until the pull ends.
func (p *pulls) take(each *pull) {
	p.mu.Lock()
	defer p.mu.Unlock()
	each.taking = true
}

func (p *pulls) isTaking(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.known[name]
	return known != nil && known.taking
}

// pullAll pulls one object after the other, those of Pull last.
func (k *Keeper) pullAll(ctx context.Context) {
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
		case p := <-k.pulls.later:
			k.pullOne(ctx, p)
		}
	}
}

func (k *Keeper) pullSoon(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case p := <-k.pulls.soon:
			k.pullOne(ctx, p)
		}
	}
}

// Pull gets an object from a holder and stores it, when its turn has come, unless it is
// here by then, or comes because it was announced.
func (k *Keeper) Pull(ctx context.Context, t target.Target, sha256 [32]byte, holder string) (pulled bool, err error) {
	p := &pull{target: t, digest: sha256, holder: holder, done: make(chan outcome, 1)}
	select {
	case k.pulls.later <- p:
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
	o := outcome{result: pulledNothing}
	if k.pulls.begin(p) {
		defer k.pulls.end(p)
		for waited := time.Duration(0); !p.urgent && waited < yieldLimit && k.node.Fills() > busyFills && work.Sleep(ctx, yieldPause) == nil; {
			waited += yieldPause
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
	pulledNothing = "held"    // it had come meanwhile
	pulledOther   = "changed" // the holder has other bytes than were announced
	pulledFailed  = "failed"
)

var errChanged = errors.New("content differs from the announced hash")

// pull gets an object and hands it to the node.
func (k *Keeper) pull(ctx context.Context, p *pull) (result string, err error) {
	defer work.Recover(ctx, k.log, "pulling a copy", &err, "peer", p.holder)
	if k.isHere(ctx, p.target) || k.isIntact(ctx, p.target) {
		return pulledNothing, nil
	}
	ctx, cancel := context.WithTimeout(ctx, pullLimit)
	defer cancel()
	obj, err := k.cfg.Nodes.Get(ctx, p.holder, cache.Request{Target: p.target, Mode: cache.Peek, Hops: 1}, wire.Options{})
	if err != nil {
		return pulledFailed, err
	}
	if fixed(p.target.Kind) && obj.SHA256 != p.digest {
		obj.Body.Close()
		return pulledOther, errChanged
	}
	obj.Body = &paced{obj.Body, ctx, k, p.urgent}
	k.pulls.take(p)
	if err := k.node.Take(ctx, p.target, obj); err != nil {
		return pulledFailed, err
	}
	if p.target.Kind == target.List {
		if doc, err := k.cfg.Documents.Document(p.target.String()); err == nil && sha256.Sum256(doc.Body) != p.digest {
			k.spread(p.target) // it has versions that the holder's lacks
		}
	}
	return pulledOK, nil
}

// isHere reports whether an object has come, or comes, by another way.
func (k *Keeper) isHere(ctx context.Context, t target.Target) bool {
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
func fixed(kind target.Kind) bool { return kind.Immutable() && kind != target.SumdbLookup }

// paced is a body that is read no faster than the rate allows.
type paced struct {
	io.ReadCloser

	ctx    context.Context //nolint:containedctx // of the pull
	keeper *Keeper
	free   bool // of the rate
}

// Read implements io.Reader.
func (b *paced) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p[:min(len(p), pullRead)])
	b.keeper.metrics.bytes.Add(float64(n))
	if !b.free {
		if late := b.keeper.pulls.rate.WaitN(b.ctx, n); late != nil {
			return n, late
		}
	}
	return n, err
}
