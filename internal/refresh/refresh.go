// Package refresh tracks orders to revalidate modules upstream, which come from operators and
// push webhooks.
//
// An order covers a module, or all modules below a path. It marks the lists, @latest results,
// queries and not-found results cached before it as stale, so they are fetched again on their
// next request. An order therefore costs one upstream request per requested object, regardless
// of the number of processes.
//
// Orders are numbered, and the higher number is the later order. A request to another process
// carries the latest known number for its module, so the response cannot predate that order.
// Numbers start with the time in milliseconds so that they keep increasing across cluster
// restarts, but are never used as timestamps.
//
// An order expires after Keep, when everything cached before it is stale anyway.
package refresh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// Keep is how long an order is kept: twice the time for which anything that changes
	// counts as fresh.
	Retention = 2 * time.Minute

	maxOrders    = 16384
	maxPath      = 2048           // bytes
	maxClockSkew = 24 * time.Hour // that a number may be before our clock
)

// Subject is what an order is about.
type Subject struct {
	Path  string // a module path, or the beginning of some, plain form
	Below bool   // all modules below it, too
}

// Order is one order.
type Order struct {
	Subject

	Number uint64
	Given  time.Time // local clock; only good for an age
}

var (
	// ErrFull is returned when there are too many orders already.
	ErrFull = errors.New("too many refreshes within two minutes; try again later, or refresh a common prefix (PATH/...)")

	errPath   = errors.New("not a module path or path prefix")
	errNumber = errors.New("refresh number is out of range")
)

// Check returns what is wrong with a subject.
func (s Subject) Check() error {
	bad := len(s.Path) > maxPath || !utf8.ValidString(s.Path) ||
		strings.ContainsFunc(s.Path, func(r rune) bool { return r == '\\' || unicode.IsControl(r) || unicode.IsSpace(r) })
	for element := range strings.SplitSeq(s.Path, "/") {
		bad = bad || element == "" || element == "." || element == ".."
	}
	if bad {
		return fmt.Errorf("%.80q: %w", s.Path, errPath)
	}
	return nil
}

// Orders are those that a process knows of. Its methods may be called concurrently.
type Orders struct {
	nonEmpty atomic.Bool // there are any: most of the time there are none
	changed  work.Broadcast

	mu      sync.RWMutex // guards what follows
	all     map[Subject]entry
	seq     uint64    // of what was learnt last
	highest uint64    // number ever seen
	pruned  time.Time // when old orders were last forgotten
}

type entry struct {
	Order

	seq uint64
}

// New returns Orders without any.
func New() *Orders { return &Orders{all: make(map[Subject]entry)} }

// Number returns the number of an order of now. A caller that has seen that an absence is
// over names it when it asks a process that remembers that absence.
func Number() uint64 { return uint64(time.Now().UnixMilli())<<16 | uint64(rand.N(1<<16)) }

// Give makes new orders.
func (o *Orders) Give(subjects ...Subject) ([]Order, error) {
	o.mu.RLock()
	number := max(Number(), o.highest+1)
	o.mu.RUnlock()
	orders := make([]Order, len(subjects))
	for i, s := range subjects {
		orders[i] = Order{s, number, time.Now()}
	}
	_, err := o.Take(orders...)
	return orders, err
}

// Take adds the orders that are later than those known, and returns how many these are.
// The error is the first of what is wrong with others.
func (o *Orders) Take(orders ...Order) (added int, err error) {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.prune(now)
	for _, order := range orders {
		if checkErr := o.check(order, now); checkErr != nil {
			err = cmp.Or(err, checkErr)
			continue
		}
		if now.Sub(order.Given) >= Retention || o.all[order.Subject].Number >= order.Number {
			continue
		}
		o.seq++
		o.highest = max(o.highest, order.Number)
		o.all[order.Subject] = entry{order, o.seq}
		added++
	}
	if added > 0 {
		o.nonEmpty.Store(true)
		o.changed.Notify()
	}
	return added, err
}

// Hear takes what another member has told, if o is not nil.
func (o *Orders) Hear(ctx context.Context, log *slog.Logger, orders []*ringmodv1.RefreshOrder) {
	if o == nil {
		return
	}
	if _, err := o.Take(Decode(orders)...); err != nil {
		log.WarnContext(ctx, "ignoring refresh from another member", "err", err)
	}
}

// check holds an order to its limits. o.mu is held.
func (o *Orders) check(order Order, now time.Time) error {
	if order.Number == 0 || order.Number>>16 > uint64(now.Add(maxClockSkew).UnixMilli()) {
		return errNumber
	}
	if _, ok := o.all[order.Subject]; !ok && len(o.all) >= maxOrders {
		return ErrFull
	}
	return order.Check()
}

// tidy forgets old orders. o.mu is held.
func (o *Orders) prune(now time.Time) {
	if now.Sub(o.pruned) < Retention/8 && len(o.all) < maxOrders {
		return
	}
	o.pruned = now
	maps.DeleteFunc(o.all, func(_ Subject, k entry) bool { return now.Sub(k.Given) >= Retention })
	o.nonEmpty.Store(len(o.all) > 0)
}

// Learn takes over the number that a caller has named on behalf of a module. It ignores
// what is no number of an order.
func (o *Orders) Learn(path string, number uint64) {
	if number > o.Latest(path).Number {
		_, _ = o.Take(Order{Subject{Path: path}, number, time.Now()}) // the caller gets its answer all the same
	}
}

// Latest returns the latest order about a module, the zero one where there is none.
func (o *Orders) Latest(path string) (latest Order) {
	if !o.nonEmpty.Load() {
		return latest
	}
	o.mu.RLock()
	defer o.mu.RUnlock()
	consider := func(s Subject) {
		if k, ok := o.all[s]; ok && k.Number > latest.Number && time.Since(k.Given) < Retention {
			latest = k.Order
		}
	}
	consider(Subject{Path: path})
	for end := len(path); end > 0; end = strings.LastIndexByte(path[:end], '/') {
		consider(Subject{path[:end], true})
	}
	return latest
}

// Changed returns a channel that is closed when an order is learnt. To miss nothing,
// call it before you look.
func (o *Orders) Changed() <-chan struct{} { return o.changed.Wait() }

// News returns, as members tell it to each other, what was learnt after a call that has
// returned seq; all of it where seq is 0.
func (o *Orders) News(seq uint64) (all []*ringmodv1.RefreshOrder, next uint64) {
	o.mu.RLock()
	defer o.mu.RUnlock()
	for _, k := range o.all {
		if k.seq > seq && time.Since(k.Given) < Retention {
			all = append(all, Encode(k.Order))
		}
	}
	return all, o.seq
}

// Encode returns an order as members tell it to each other.
func Encode(o Order) *ringmodv1.RefreshOrder {
	return &ringmodv1.RefreshOrder{Path: o.Path, Below: o.Below, Number: o.Number, Age: durationpb.New(max(0, time.Since(o.Given)))}
}

// Decode reads what other members tell; Take checks it.
func Decode(all []*ringmodv1.RefreshOrder) []Order {
	orders := make([]Order, len(all))
	for i, p := range all {
		orders[i] = Order{Subject{p.GetPath(), p.GetBelow()}, p.GetNumber(), time.Now().Add(-max(0, p.GetAge().AsDuration()))}
	}
	return orders
}
