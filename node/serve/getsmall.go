package serve

import (
	"context"
	"errors"
	"io"
	"sync"

	"google.golang.org/grpc"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxSmallWorkers limits the concurrent requests of one GetSmall stream. Further requests are not
// read until a worker is free; if that takes too long, their callers fall back to Get.
const maxSmallWorkers = 64

type smallStream struct {
	*service

	stream grpc.BidiStreamingServer[ringmodv1.GetSmallRequest, ringmodv1.GetSmallResponse]
	work   chan *ringmodv1.GetSmallRequest

	sendMu sync.Mutex
}

// GetSmall implements CacheService.
func (s *service) GetSmall(stream grpc.BidiStreamingServer[ringmodv1.GetSmallRequest, ringmodv1.GetSmallResponse]) (err error) {
	ctx := stream.Context()
	defer s.toStatus(ctx, "GetSmall", &err)
	defer work.Recover(ctx, s.cfg.Logger, "answering", &err, "method", "GetSmall")
	l := &smallStream{service: s, stream: stream, work: make(chan *ringmodv1.GetSmallRequest)}
	var running sync.WaitGroup
	defer running.Wait()
	done := make(chan struct{})
	defer close(done)
	running.Go(func() { l.notifyShutdown(done) })
	defer close(l.work)
	for workers := 0; ; {
		req, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if work.TrySend(l.work, req) {
			continue
		}
		if workers < maxSmallWorkers {
			workers++
			running.Go(func() { l.serve(ctx) })
		}
		l.work <- req
	}
}

// serve handles requests until the stream ends. Reusing a goroutine avoids growing a new stack.
func (l *smallStream) serve(ctx context.Context) {
	for req := range l.work {
		if req.GetId() != 0 {
			l.send(&ringmodv1.GetSmallResponse{Id: req.GetId(), Header: l.header(ctx, req.GetGet())})
		}
	}
}

// notifyShutdown tells the caller to close the stream, by sending a response with ID 0, if shutdown
// begins before done is closed.
func (l *smallStream) notifyShutdown(done <-chan struct{}) {
	select {
	case <-done:
	case <-l.cfg.Ending:
		l.send(&ringmodv1.GetSmallResponse{})
	}
}

// send sends a response. It ignores errors, because Recv also reports a broken stream.
func (l *smallStream) send(resp *ringmodv1.GetSmallResponse) {
	l.sendMu.Lock()
	defer l.sendMu.Unlock()
	_ = l.stream.Send(resp)
}

// header returns a header with the whole object inline, or nil if the caller must fall back to Get.
func (l *smallStream) header(ctx context.Context, req *ringmodv1.GetRequest) (h *ringmodv1.Header) {
	var err error
	defer func() {
		if err != nil {
			h = nil
		}
	}()
	defer l.toStatus(ctx, "GetSmall", &err)
	defer work.Recover(ctx, l.cfg.Logger, "answering", &err, "method", "GetSmall")
	parsed, err := parseGet(req)
	k := parsed.Target.Kind
	isSmall := k.Immutable() && k != target.Zip
	if err != nil || !isSmall || len(req.GetWantSha256()) > 0 {
		return nil
	}
	l.compareView(ctx, req.GetViewDigest(), req.GetViewSeq())
	parsed.Mode = cacheapi.Peek
	obj, err := l.cfg.Cache.Get(ctx, parsed)
	if err != nil {
		return nil
	}
	defer obj.Body.Close()
	if obj.SHA256 == [32]byte{} || obj.Size < 0 || obj.Size > int64(min(req.GetMaxInline(), wire.MaxInline)) {
		return nil
	}
	h = headerOf(obj, k)
	h.Inline = make([]byte, obj.Size)
	_, err = io.ReadFull(obj.Body, h.Inline)
	h.ViewDigest, h.ViewSeq = l.cfg.View()
	if l.cfg.Heat != nil {
		h.Fanout = uint32(l.cfg.Heat.Sent(parsed.Target, obj.Size))
	}
	l.cfg.Metrics.Sent.Add(float64(len(h.GetInline())))
	return h
}
