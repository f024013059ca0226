package wire_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// invalidStreams returns streams that violate the protocol. Reading one must never end in io.EOF,
// nor return the object's last byte if the size is known.
func invalidStreams() map[string][]*ringmodv1.GetResponse {
	data := pattern(1000)
	other := bytes.Clone(data)
	other[500]++
	damaged := chunk(0, other)
	damaged.GetChunk().Crc32C = chunk(0, data).GetChunk().Crc32C
	unsized := header(&ringmodv1.Header{})
	inline := func(data []byte, change func(*ringmodv1.Header)) *ringmodv1.GetResponse {
		h := headerOf(data)
		h.GetHeader().Inline = data
		change(h.GetHeader())
		return h
	}
	huge := pattern(wire.ChunkSize + 1)
	shortSum := trailerOf(data)
	shortSum.GetTrailer().Sha256 = shortSum.GetTrailer().GetSha256()[:31]
	return map[string][]*ringmodv1.GetResponse{
		"nothing":                  {},
		"progress only":            {progress()},
		"chunk first":              {chunk(0, data)},
		"trailer first":            {trailerOf(data)},
		"no trailer":               {headerOf(data), chunk(0, data)},
		"no trailer, no size":      {unsized, chunk(0, data)},
		"header only":              {headerOf(data)},
		"short":                    {headerOf(data), chunk(0, data[:999]), trailerOf(data)},
		"short, both agree":        {headerOf(data), chunk(0, data[:999]), trailerOf(data[:999])},
		"short, no size":           {unsized, chunk(0, data[:999]), trailerOf(data)},
		"more than the size":       {headerOf(data), chunk(0, append(bytes.Clone(data), 'x')), trailerOf(data)},
		"more chunks":              {headerOf(data), chunk(0, data), chunk(1000, []byte{1}), trailerOf(data)},
		"gap":                      {headerOf(data), chunk(0, data[:500]), chunk(501, data[501:]), trailerOf(data)},
		"repeated":                 {headerOf(data), chunk(0, data[:500]), chunk(0, data[:500]), trailerOf(data)},
		"out of order":             {headerOf(data), chunk(500, data[500:]), chunk(0, data[:500]), trailerOf(data)},
		"wrong crc":                {headerOf(data), damaged, trailerOf(data)},
		"other bytes, its own crc": {headerOf(data), chunk(0, other), trailerOf(data)},
		"other bytes, no size":     {unsized, chunk(0, other), trailerOf(data)},
		"trailer of other bytes":   {headerOf(data), chunk(0, data), trailerOf(other)},
		"header of other bytes":    {headerOf(other), chunk(0, data), trailerOf(data)},
		"short digest":             {headerOf(data), chunk(0, data), shortSum},
		"empty chunk":              {headerOf(data), chunk(0, nil), chunk(0, data), trailerOf(data)},
		"huge chunk":               {headerOf(huge), chunk(0, huge), trailerOf(huge)},
		"two headers":              {headerOf(data), headerOf(data), chunk(0, data), trailerOf(data)},
		"two trailers":             {headerOf(data), chunk(0, data), trailerOf(data), trailerOf(data)},
		"chunk after trailer":      {headerOf(data), chunk(0, data), trailerOf(data), chunk(1000, data)},
		"size beyond int64":        {header(&ringmodv1.Header{Size: new(uint64(1 << 63))}), chunk(0, data), trailerOf(data)},
		"digest length 5":          {header(&ringmodv1.Header{Size: new(uint64(1000)), Sha256: data[:5]}), chunk(0, data), trailerOf(data)},
		"inline short":             {inline(data, func(h *ringmodv1.Header) { h.Inline = h.GetInline()[:999] })},
		"inline other bytes":       {inline(data, func(h *ringmodv1.Header) { h.Inline = other })},
		"inline without digest":    {inline(data, func(h *ringmodv1.Header) { h.Sha256 = nil })},
		"inline without size":      {inline(data, func(h *ringmodv1.Header) { h.Size = nil })},
		"inline huge":              {inline(pattern(wire.MaxInline+1), func(*ringmodv1.Header) {})},
		"inline and chunk":         {inline(data, func(*ringmodv1.Header) {}), chunk(0, data)},
	}
}

func TestInvalidStreamsFailWithErrProtocol(t *testing.T) {
	t.Parallel()
	for name, messages := range invalidStreams() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testInvalidStream(t, messages, wire.Options{Node: "n1"})
		})
		if strings.HasSuffix(name, "bytes, its own crc") {
			continue // only the SHA-256 detects this case
		}
		t.Run(name+", no digest", func(t *testing.T) {
			t.Parallel()
			testInvalidStream(t, messages, wire.Options{Node: "n1", CRCOnly: true})
		})
	}
}

func testInvalidStream(t *testing.T, messages []*ringmodv1.GetResponse, o wire.Options) {
	t.Helper()
	cc, _ := serve(t, play(nil, messages...))
	got, obj, err := drain(t.Context(), cc, zipRequest(t), o)
	if peer, ok := errors.AsType[*wire.PeerError](err); !ok || !errors.Is(err, wire.ErrProtocol) || peer.Node != "n1" {
		t.Errorf("got %d bytes, %v, want ErrProtocol from n1", len(got), err)
	}
	if obj != nil && obj.Size >= 0 && int64(len(got)) >= obj.Size {
		t.Errorf("all %d bytes were returned before they were verified", len(got))
	}
	if obj != nil {
		if _, again := obj.Body.Read(make([]byte, 1)); again == nil || again == io.EOF {
			t.Errorf("the next Read: %v, want an error", again)
		}
	}
}

func TestOversizedMessageIsRejected(t *testing.T) {
	t.Parallel()
	data := pattern(2 << 20)
	cc, _ := serve(t, play(nil, headerOf(data), chunk(0, data), trailerOf(data)))
	got, _, err := drain(t.Context(), cc, zipRequest(t), wire.Options{})
	if _, ok := errors.AsType[*wire.PeerError](err); !ok || len(got) > 0 {
		t.Errorf("got %d bytes, %v, want a *PeerError", len(got), err)
	}
}

// The server must tolerate the client's keepalive pings during an hour without data.
func TestKeepalivePingsDoNotCloseTheConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cc, _ := serve(t, func(_ *ringmodv1.GetRequest, stream getStream) error {
			<-stream.Context().Done()
			return nil
		})
		_, err := wire.Get(t.Context(), cc, zipRequest(t), wire.Options{Silence: time.Hour})
		if !errors.Is(err, wire.ErrSilent) {
			t.Errorf("after an hour of pings: %v, want ErrSilent", err)
		}
		if got := cc.GetState(); got != connectivity.Ready {
			t.Errorf("the connection is %v, want READY", got)
		}
	})
}

func TestChunkWithoutCRCIsAcceptedOnlyIfSHA256IsChecked(t *testing.T) {
	t.Parallel()
	data := pattern(1000)
	bare := chunk(0, data)
	bare.GetChunk().Crc32C = nil
	cc, _ := serve(t, play(nil, headerOf(data), bare, trailerOf(data)))
	if got, _, err := drain(t.Context(), cc, zipRequest(t), wire.Options{}); err != nil || !bytes.Equal(got, data) {
		t.Errorf("with a digest: %d bytes, %v, want %d", len(got), err, len(data))
	}
	testInvalidStream(t, []*ringmodv1.GetResponse{headerOf(data), bare, trailerOf(data)}, wire.Options{Node: "n1", CRCOnly: true})
	testInvalidStream(t, []*ringmodv1.GetResponse{header(&ringmodv1.Header{}), chunk(0, data), trailerOf(data[1:])}, wire.Options{Node: "n1", CRCOnly: true})
}

func TestErrorStatusAtAnyPointInTheStreamFailsTheRead(t *testing.T) {
	t.Parallel()
	data := pattern(1000)
	tests := []struct {
		name string
		err  error
		want func(error) bool
	}{
		{"mismatch", wire.Status(&cacheapi.Error{Reason: cacheapi.Mismatch}), func(err error) bool { return cacheapi.ReasonOf(err) == cacheapi.Mismatch }},
		{"no detail", status.Error(codes.Unavailable, "gone"), isPeer(codes.Unavailable)},
		{"bad copy", status.Error(codes.DataLoss, "bad"), isPeer(codes.DataLoss)},
		{"not found without detail", status.Error(codes.NotFound, "?"), isPeer(codes.NotFound)},
		{"the node's own deadline", status.Error(codes.DeadlineExceeded, "?"), isPeer(codes.DeadlineExceeded)},
		{"canceled by the node", status.Error(codes.Canceled, "?"), isPeer(codes.Canceled)},
	}
	for _, test := range tests {
		for _, sent := range [][]*ringmodv1.GetResponse{
			nil,
			{headerOf(data)},
			{headerOf(data), chunk(0, data[:500])},
			{headerOf(data), chunk(0, data)},
			{headerOf(data), chunk(0, data), trailerOf(data)},
		} {
			cc, _ := serve(t, play(test.err, sent...))
			got, _, err := drain(t.Context(), cc, zipRequest(t), wire.Options{})
			if !test.want(err) || len(got) == len(data) {
				t.Errorf("%s after %d messages: %d bytes, %v", test.name, len(sent), len(got), err)
			}
		}
	}
}

func isPeer(code codes.Code) func(error) bool {
	return func(err error) bool {
		e, ok := errors.AsType[*wire.PeerError](err)
		return ok && e.Code == code
	}
}

func TestReadFailsWithAPeerErrorIfTheServerStopsMidStream(t *testing.T) {
	t.Parallel()
	data := pattern(1000)
	sent := make(chan struct{})
	cc, server := serve(t, func(_ *ringmodv1.GetRequest, stream getStream) error {
		_ = play(nil, headerOf(data), chunk(0, data[:500]))(nil, stream)
		close(sent)
		<-stream.Context().Done()
		return nil
	})
	obj, err := wire.Get(t.Context(), cc, zipRequest(t), wire.Options{})
	if err != nil {
		t.Fatal(err)
	}
	<-sent
	if _, err := io.ReadFull(obj.Body, make([]byte, 500)); err != nil {
		t.Fatal(err)
	}
	server.Stop()
	if _, err := obj.Body.Read(make([]byte, 1)); !isPeer(codes.Unavailable)(err) {
		t.Errorf("got %v, want a *PeerError", err)
	}
}

func TestStalledStreamFailsWithErrSilent(t *testing.T) {
	t.Parallel()
	data := pattern(1000)
	tests := map[string][]*ringmodv1.GetResponse{
		"from the start": nil, "after the header": {headerOf(data)}, "after bytes": {headerOf(data), chunk(0, data[:500])},
		"before the trailer": {headerOf(data), chunk(0, data)}, "before the end": {headerOf(data), chunk(0, data), trailerOf(data)},
	}
	for name, messages := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				handlerDone := make(chan struct{})
				cc, _ := serve(t, func(_ *ringmodv1.GetRequest, stream getStream) error {
					_ = play(nil, messages...)(nil, stream)
					<-stream.Context().Done()
					close(handlerDone)
					return nil
				})
				start := time.Now()
				got, _, err := drain(t.Context(), cc, zipRequest(t), wire.Options{})
				if !errors.Is(err, wire.ErrSilent) || !isPeer(codes.Unavailable)(err) || len(got) == len(data) {
					t.Errorf("got %d bytes, %v, want ErrSilent", len(got), err)
				}
				if d := time.Since(start); d != wire.Silence {
					t.Errorf("noticed after %v, want %v", d, wire.Silence)
				}
				<-handlerDone
			})
		})
	}
}

func TestFirstMessageTimeoutCoversConnectingButNotLaterMessages(t *testing.T) {
	t.Parallel()
	const first = 1500 * time.Millisecond
	for name, test := range map[string]struct {
		messages []*ringmodv1.GetResponse
		want     time.Duration
	}{
		"silent": {nil, first}, "silent later": {[]*ringmodv1.GetResponse{progress()}, wire.Silence},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cc, _ := serve(t, func(_ *ringmodv1.GetRequest, stream getStream) error {
					_ = play(nil, test.messages...)(nil, stream)
					<-stream.Context().Done()
					return nil
				})
				start := time.Now()
				_, err := wire.Get(t.Context(), cc, zipRequest(t), wire.Options{First: first})
				if got := time.Since(start); !errors.Is(err, wire.ErrSilent) || got != test.want {
					t.Errorf("got %v after %v, want ErrSilent after %v", err, got, test.want)
				}
			})
		})
	}
	t.Run("no connection", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			cc, err := grpc.NewClient("passthrough:///node", append(wire.DialOptions(new(wire.Pool), wire.Near),
				grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
					<-ctx.Done()
					return nil, ctx.Err()
				}), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
			if err != nil {
				t.Fatal(err)
			}
			defer cc.Close()
			start := time.Now()
			_, err = wire.Get(t.Context(), cc, zipRequest(t), wire.Options{First: first})
			if got := time.Since(start); !errors.Is(err, wire.ErrSilent) || got != first {
				t.Errorf("got %v after %v, want ErrSilent after %v", err, got, first)
			}
		})
	})
}

func TestGetFailsWithErrStreamLimitWhenAllStreamsAreInUse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		data := pattern(1000)
		cc, _ := serve(t, func(_ *ringmodv1.GetRequest, stream getStream) error {
			_ = play(nil, headerOf(data))(nil, stream)
			<-stream.Context().Done()
			return nil
		}, grpc.MaxConcurrentStreams(1))
		obj, err := wire.Get(t.Context(), cc, zipRequest(t), wire.Options{})
		if err != nil {
			t.Fatal(err)
		}
		defer obj.Body.Close()
		_, err = wire.Get(t.Context(), cc, zipRequest(t), wire.Options{})
		if !errors.Is(err, wire.ErrStreamLimit) || !isPeer(codes.ResourceExhausted)(err) {
			t.Errorf("got %v, want ErrStreamLimit", err)
		}
	})
}

func TestFlowControlLimitsDataSentToAStalledReader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		data := pattern(wire.ChunkSize)
		var sent atomic.Int64
		cc, _ := serve(t, func(_ *ringmodv1.GetRequest, stream getStream) error {
			if err := stream.Send(header(&ringmodv1.Header{})); err != nil {
				return err
			}
			for {
				if err := stream.Send(chunk(int(sent.Load()), data)); err != nil {
					return err
				}
				sent.Add(int64(len(data)))
			}
		})
		obj, err := wire.Get(t.Context(), cc, zipRequest(t), wire.Options{})
		if err != nil {
			t.Fatal(err)
		}
		defer obj.Body.Close()
		for range 100 {
			if _, err := io.ReadFull(obj.Body, make([]byte, wire.ChunkSize)); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		if ahead := sent.Load() - 100*wire.ChunkSize; ahead > 20<<20 {
			t.Errorf("the node is %d bytes ahead of a reader that has stopped", ahead)
		} else {
			t.Logf("the node is %d KiB ahead", ahead>>10)
		}
	})
}

func TestSlowFillAndSlowReaderDoNotTimeOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		data := pattern(1000)
		cc, _ := serve(t, func(_ *ringmodv1.GetRequest, stream getStream) error {
			for range 600 {
				time.Sleep(wire.Heartbeat)
				if err := stream.Send(progress()); err != nil {
					return err
				}
			}
			return play(nil, headerOf(data), chunk(0, data[:500]), chunk(500, data[500:]), trailerOf(data))(nil, stream)
		})
		obj, err := wire.Get(t.Context(), cc, zipRequest(t), wire.Options{})
		if err != nil {
			t.Fatal(err)
		}
		defer obj.Body.Close()
		var got []byte
		for {
			time.Sleep(time.Minute)
			buf := make([]byte, 100)
			n, err := obj.Body.Read(buf)
			got = append(got, buf[:n]...)
			if err == io.EOF {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(got, data) {
			t.Errorf("got %d bytes, want %d", len(got), len(data))
		}
	})
}

func TestStreamIsAbortedByCancellationDeadlineOrClose(t *testing.T) {
	t.Parallel()
	data := pattern(1000)
	handlerDone := make(chan struct{}, 4)
	hang := func(handlerDone chan<- struct{}) func(*ringmodv1.GetRequest, getStream) error {
		return func(_ *ringmodv1.GetRequest, stream getStream) error {
			_ = play(nil, headerOf(data), chunk(0, data[:500]))(nil, stream)
			<-stream.Context().Done()
			handlerDone <- struct{}{}
			return nil
		}
	}
	cc, _ := serve(t, hang(handlerDone))
	t.Run("canceled", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		obj, err := wire.Get(ctx, cc, zipRequest(t), wire.Options{})
		if err != nil {
			t.Fatal(err)
		}
		cancel()
		if _, err := io.Copy(io.Discard, obj.Body); !errors.Is(err, context.Canceled) || isPeer(codes.Canceled)(err) {
			t.Errorf("got %v, want context.Canceled alone", err)
		}
		<-handlerDone
	})
	t.Run("deadline", func(t *testing.T) {
		// Use a fake clock: in real time, the deadline could expire before the handler starts.
		synctest.Test(t, func(t *testing.T) {
			handlerDone := make(chan struct{}) // unbuffered: the handler sends no status until the client has returned
			cc, _ := serve(t, hang(handlerDone))
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			if _, _, err := drain(ctx, cc, zipRequest(t), wire.Options{}); !errors.Is(err, context.DeadlineExceeded) || isPeer(codes.DeadlineExceeded)(err) {
				t.Errorf("got %v, want context.DeadlineExceeded alone", err)
			}
			<-handlerDone
		})
	})
	t.Run("closed while reading", func(t *testing.T) {
		obj, err := wire.Get(t.Context(), cc, zipRequest(t), wire.Options{})
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() {
			_, err := io.Copy(io.Discard, obj.Body)
			ended <- err
		}()
		obj.Body.Close()
		if err := <-ended; err == nil {
			t.Error("reading a closed body returned no error")
		}
		<-handlerDone
		obj.Body.Close()
	})
}
