package copies

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

const (
	secureTimeout       = 5 * time.Second  // base timeout, to which the transfer time at secureRate is added
	secureRate          = 20 << 20         // lowest expected transfer rate, in bytes per second
	skipUnresponsiveFor = 10 * time.Second // so that later fills do not wait for the same node
	healthCheckInterval = 250 * time.Millisecond
)

// ErrAlone is returned by Secure when no other node is available to store a second copy.
var ErrAlone = errors.New("no other node is reachable")

var (
	errNotStored    = errors.New("the node did not store the object")
	errUnresponsive = errors.New("the node is unresponsive")
)

// Secure replicates the locally stored object t synchronously, and returns nil once another node
// has a durable copy. If no replica accepts t, it tries the next nodes by rank; such a node later
// hands t over to the replicas.
//
// The overall timeout is 5 s plus the transfer time at 20 MiB/s. An unresponsive node is skipped
// for the next 10 s, and the error is ErrAlone if there is no node to try. Whatever the result, t
// is still announced to all replicas in the background.
func (k *Keeper) Secure(ctx context.Context, t target.Target) error {
	err := k.secure(ctx, t)
	k.metrics.secured(err)
	return err
}

func (k *Keeper) secure(ctx context.Context, t target.Target) error {
	ids := k.candidates(t)
	if len(ids) == 0 {
		return ErrAlone // checked first, to avoid reading the index
	}
	h, err := k.node.Get().Holding(ctx, t)
	if err != nil {
		return err
	}
	if h.GetCopy() == nil {
		return fmt.Errorf("%s is not cached on this node", t)
	}
	ctx, cancel := withSecureTimeout(ctx, h.GetCopy())
	defer cancel()
	for tried := ids; len(ids) > 0; tried = append(tried, ids...) {
		if err = k.secureAtAny(ctx, ids, h.GetCopy()); err == nil || ctx.Err() != nil {
			break
		}
		ids = k.candidates(t, tried...)
	}
	return err
}

func withSecureTimeout(ctx context.Context, files ...*ringmodv1.Copy) (context.Context, context.CancelFunc) {
	timeout := secureTimeout
	for _, c := range files {
		timeout += time.Duration(float64(c.GetSize()) / secureRate * float64(time.Second))
	}
	return context.WithTimeout(ctx, timeout)
}

// secureAtAny asks the given nodes concurrently to store some files, and returns nil as soon as one has.
func (k *Keeper) secureAtAny(ctx context.Context, ids []string, files ...*ringmodv1.Copy) error {
	call := fanout.Call[struct{}]{Conns: k.cfg.Nodes, Logger: k.log, Remote: func(ctx context.Context, conn grpc.ClientConnInterface, id string) (struct{}, error) {
		return struct{}{}, k.secureAt(ctx, conn, id, files)
	}}
	var errs []error
	for r := range fanout.Stream(ctx, ids, call) {
		if r.Err == nil {
			return nil
		}
		errs = append(errs, r.Err)
	}
	return errors.Join(errs...)
}

// candidates returns the other replicas of t that are usable, responsive and not in exclude. If
// there are none, it returns the first such node that is ranked after the replicas.
func (k *Keeper) candidates(t target.Target, exclude ...string) []string {
	view := k.cfg.View()
	var ids []string
	replicas := view.Next().ReplicaCount(k.cfg.Region)
	for rank, i := range view.Next().Ranks(k.cfg.Region, ring.OfTarget(t)) {
		id := view.Member(i).ID
		if rank >= replicas && len(ids) > 0 {
			break
		}
		if id != k.cfg.Self && !slices.Contains(exclude, id) && k.cfg.Nodes.Usable(id) && !k.isUnresponsive(id) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (k *Keeper) secureAt(ctx context.Context, conn grpc.ClientConnInterface, id string, files []*ringmodv1.Copy) (err error) {
	defer work.Recover(ctx, k.log, "replicating synchronously", &err, "peer", id)
	if !k.cfg.Nodes.Answers(ctx, id) { // fail fast rather than wait for the whole transfer timeout
		if errors.Is(ctx.Err(), context.Canceled) { // the caller canceled, so do not mark the node unresponsive
			return ctx.Err()
		}
		return k.markUnresponsive(id)
	}
	view := k.cfg.View()
	req := &ringmodv1.AnnounceRequest{Holder: k.cfg.Self, Copies: files, Wait: true, ViewDigest: view.Digest(), ViewSeq: view.Seq()}
	callCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go k.watchHealth(callCtx, id, cancel)
	resp, err := ringmodv1.NewPeerServiceClient(conn).Announce(callCtx, req)
	switch {
	case err != nil && context.Cause(callCtx) == errUnresponsive, status.Code(err) == codes.Unavailable && ctx.Err() == nil: //nolint:errorlint // the cause is never wrapped
		return k.markUnresponsive(id)
	case err != nil:
		return err
	case !slices.Equal(resp.GetOutcomes(), slices.Repeat([]ringmodv1.Outcome{ringmodv1.Outcome_OUTCOME_HELD}, len(files))):
		return errNotStored
	default:
		return nil
	}
}

func (k *Keeper) watchHealth(ctx context.Context, id string, cancel context.CancelCauseFunc) {
	defer work.Recover(ctx, k.log, "monitoring a replica", nil, "peer", id)
	for work.Sleep(ctx, healthCheckInterval) == nil {
		if !k.cfg.Nodes.Answers(ctx, id) && ctx.Err() == nil {
			cancel(errUnresponsive)
		}
	}
}

func (k *Keeper) isUnresponsive(id string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return time.Since(k.unresponsiveAt[id]) < skipUnresponsiveFor
}

func (k *Keeper) markUnresponsive(id string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.unresponsiveAt[id] = time.Now()
	return errUnresponsive
}
