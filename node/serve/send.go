package serve

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	"github.com/ringmod/ringmod/node/fault"
	"github.com/ringmod/ringmod/node/fill"
	"github.com/ringmod/ringmod/node/local"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// sender writes the responses of a Get stream. Until it is stopped, it sends a heartbeat whenever
// the stream is idle, so that a slow upstream does not look like a dead node. It sends none while
// the disk hangs, so that the caller fails over.
type sender struct {
	*Config

	stream    grpc.ServerStreamingServer[ringmodv1.GetResponse]
	canceled  <-chan struct{}         // closed when the RPC is canceled
	cancel    context.CancelCauseFunc // ends the request, but not the RPC
	fanout    uint32                  // number of ranks over which callers may spread requests for the object
	disk      local.DiskWait
	op        *queuing.Op
	queued    atomic.Bool
	heartbeat *time.Timer
	lock      chan struct{} // mutex that is held while sending; it also guards the fields below

	stopped bool
	phase   ringmodv1.FillPhase
	fetched uint64 // bytes sent so far
	total   *uint64
}

// newSender also returns the context in which to serve the request.
func newSender(ctx context.Context, stream grpc.ServerStreamingServer[ringmodv1.GetResponse], cfg *Config, client queuing.Client) (context.Context, *sender) {
	s := &sender{Config: cfg, stream: stream, canceled: ctx.Done(), lock: make(chan struct{}, 1), phase: ringmodv1.FillPhase_FILL_PHASE_WAITING}
	ctx, s.cancel = context.WithCancelCause(ctx)
	ctx, s.op = queuing.Start(ctx, client, s.setQueued)
	s.lock <- struct{}{}
	s.heartbeat = time.AfterFunc(wire.Heartbeat, s.sendHeartbeat)
	<-s.lock
	return s.disk.With(ctx), s
}

// setQueued notifies the caller that the request has begun or ceased to be queued. It does not block.
func (s *sender) setQueued(queued bool) {
	s.queued.Store(queued)
	s.heartbeat.Reset(0)
}

func (s *sender) sendHeartbeat() {
	_ = s.withLock(func() error {
		if s.stopped || s.disk.IsStuck() {
			return nil
		}
		progress := &ringmodv1.Progress{Phase: s.phase, Fetched: s.fetched, Total: s.total, ThrottledBy: s.op.ThrottledBy()}
		if s.queued.Load() {
			if work.IsClosed(s.Ending) && s.phase == ringmodv1.FillPhase_FILL_PHASE_WAITING { // a restart must not wait for the queue
				s.cancel(fault.ErrStopping)
			}
			progress.Phase = ringmodv1.FillPhase_FILL_PHASE_QUEUED
		}
		return s.stream.Send(&ringmodv1.GetResponse{Part: &ringmodv1.GetResponse_Progress{Progress: progress}})
	})
}

func (s *sender) withLock(send func() error) error {
	select {
	case s.lock <- struct{}{}:
	case <-s.canceled:
		return context.Canceled
	}
	defer func() { <-s.lock }()
	err := send()
	if !s.stopped {
		s.heartbeat.Reset(wire.Heartbeat)
	}
	return err
}

// stop ends the heartbeats. If one is being sent, stop waits for it.
func (s *sender) stop() {
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	s.stopLocked()
}

func (s *sender) stopLocked() {
	s.stopped = true
	s.heartbeat.Stop()
}

// header sends h. receiving is true if the object is still being filled.
func (s *sender) header(h *ringmodv1.Header, receiving bool) error {
	return s.withLock(func() error {
		if receiving {
			s.phase, s.total = ringmodv1.FillPhase_FILL_PHASE_RECEIVING, h.Size
		}
		h.ViewDigest, h.ViewSeq = s.View()
		h.Fanout = s.fanout
		s.Metrics.Sent.Add(float64(len(h.GetInline())))
		return s.stream.Send(&ringmodv1.GetResponse{Part: &ringmodv1.GetResponse_Header{Header: h}})
	})
}

// chunk sends buf and takes ownership of it.
func (s *sender) chunk(offset int64, buf *[]byte) error {
	return s.withLock(func() error {
		s.fetched = uint64(offset) + uint64(len(*buf))
		s.Metrics.Sent.Add(float64(len(*buf)))
		return wire.SendChunk(s.stream, s.Pool, uint64(offset), buf)
	})
}

func (s *sender) trailer(size int64, sum []byte, p store.Proof) error {
	return s.withLock(func() error {
		s.stopLocked() // no heartbeat may follow the trailer
		t := &ringmodv1.Trailer{Size: uint64(size), Sha256: sum, H1: p.H1, Verified: p.Verified}
		return s.stream.Send(&ringmodv1.GetResponse{Part: &ringmodv1.GetResponse_Trailer{Trailer: t}})
	})
}

func sendObject(out *sender, req *ringmodv1.GetRequest, kind target.Kind, obj *cacheapi.Object) error {
	complete := obj.SHA256 != [32]byte{} && obj.Size >= 0
	offset := int64(req.GetOffset())
	if want := req.GetWantSha256(); len(want) > 0 {
		if !complete || obj.SHA256 != [32]byte(want) {
			return &cacheapi.Error{Reason: cacheapi.NotCached, Text: "the copy on this node does not match the requested SHA-256"}
		}
		if req.GetOffset() > uint64(obj.Size) {
			return invalid("offset %d is out of range for an object of %d bytes", req.GetOffset(), obj.Size)
		}
		if err := skip(obj.Body, offset); err != nil {
			return readError(err)
		}
	}
	header := headerOf(obj, kind)
	if !complete {
		return sendFill(out, header, obj)
	}
	// From here on, only the disk can cause a delay, and heartbeats must not hide a hung disk.
	out.stop()
	if obj.Size-offset <= int64(min(req.GetMaxInline(), wire.MaxInline)) {
		return sendInline(out, header, obj, offset)
	}
	if err := out.header(header, false); err != nil {
		return err
	}
	return sendComplete(out, obj, offset)
}

func headerOf(obj *cacheapi.Object, kind target.Kind) *ringmodv1.Header {
	h := &ringmodv1.Header{
		H1: obj.H1, Verified: obj.Verified, Stale: obj.Stale, Private: obj.Private, Single: obj.Single, Source: ringmodv1.Source(obj.Source),
		TagMoved: obj.TagMoved,
	}
	if obj.Size >= 0 {
		h.Size = new(uint64(obj.Size))
	}
	if obj.SHA256 != [32]byte{} {
		h.Sha256 = obj.SHA256[:]
	}
	if !obj.ModTime.IsZero() {
		h.StoredAge = durationpb.New(max(0, time.Since(obj.ModTime)))
	}
	if !kind.Immutable() {
		h.Age, h.Ttl = durationpb.New(obj.Age), durationpb.New(obj.TTL)
	}
	return h
}

func skip(body io.Reader, offset int64) error {
	if offset == 0 {
		return nil
	}
	if s, ok := cacheapi.Seekable(body); ok {
		_, err := s.Seek(offset, io.SeekStart)
		return err
	}
	_, err := io.CopyN(io.Discard, body, offset)
	return err
}

func sendInline(out *sender, header *ringmodv1.Header, obj *cacheapi.Object, offset int64) error {
	header.Inline = make([]byte, obj.Size-offset)
	if _, err := io.ReadFull(obj.Body, header.Inline); err != nil {
		return readError(err)
	}
	return out.header(header, false)
}

func sendComplete(out *sender, obj *cacheapi.Object, offset int64) error {
	for offset < obj.Size {
		buf := out.Pool.Get(int(min(wire.ChunkSize, obj.Size-offset)))
		if _, err := io.ReadFull(obj.Body, *buf); err != nil {
			return readError(err)
		}
		n := int64(len(*buf))
		if err := out.chunk(offset, buf); err != nil {
			return err
		}
		offset += n
	}
	return out.trailer(obj.Size, obj.SHA256[:], fill.ProofOf(obj))
}

// sendFill streams an object while it is being filled.
func sendFill(out *sender, header *ringmodv1.Header, obj *cacheapi.Object) error {
	if err := out.header(header, true); err != nil {
		return err
	}
	sum := sha256.New()
	for offset := int64(0); ; {
		buf := out.Pool.Get(wire.ChunkSize)
		n, err := obj.Body.Read(*buf)
		*buf = (*buf)[:n]
		if n > 0 {
			sum.Write(*buf)
			if err := out.chunk(offset, buf); err != nil {
				return err
			}
			offset += int64(n)
		}
		switch {
		case err == io.EOF && obj.Size >= 0 && offset != obj.Size:
			return readError(fmt.Errorf("read %d of %d bytes", offset, obj.Size))
		case err == io.EOF:
			return out.trailer(offset, sum.Sum(nil), fill.ProofOf(obj))
		case err != nil:
			return err
		}
	}
}

// readError returns err if it is a *cacheapi.Error, or else DataLoss, so that the caller fails over.
func readError(err error) error {
	if e, ok := errors.AsType[*cacheapi.Error](err); ok {
		return e
	}
	return status.Error(codes.DataLoss, "the copy on this node is corrupt")
}
