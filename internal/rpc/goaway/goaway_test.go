package goaway

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/ringmod/ringmod/internal/testing/memconn"
)

// wrapped records the connections of one end.
type wrapped struct {
	mu    sync.Mutex
	conns []Conn
}

func (w *wrapped) add(c Conn) Conn {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.conns = append(w.conns, c)
	return c
}

func (w *wrapped) all() []Conn {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.conns)
}

type listener struct {
	net.Listener

	accepted *wrapped
}

func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.accepted.add(Server(conn)), nil
}

func TestDrainMovesNewCallsToANewConnectionAndKeepsStreams(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"client", "server"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				ends := map[string]*wrapped{"client": {}, "server": {}}
				l, service, server := memconn.Listen(1<<16), health.NewServer(), grpc.NewServer()
				healthpb.RegisterHealthServer(server, service)
				go func() { _ = server.Serve(listener{l, ends["server"]}) }()
				defer server.Stop()
				conn, err := grpc.NewClient("passthrough:///node", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDisableRetry(),
					grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
						raw, err := l.DialContext(ctx)
						if err != nil {
							return nil, err
						}
						return ends["client"].add(Client(raw)), nil
					}))
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				client := healthpb.NewHealthClient(conn)
				stream, err := client.Watch(t.Context(), &healthpb.HealthCheckRequest{})
				if err == nil {
					_, err = stream.Recv()
				}
				if err != nil {
					t.Fatal(err)
				}

				const drains = 20
				for i := range drains {
					ends[end].all()[i].Drain()
					var calls sync.WaitGroup
					for range 8 {
						calls.Go(func() {
							for range 5 {
								if _, err := client.Check(t.Context(), &healthpb.HealthCheckRequest{}); err != nil {
									t.Errorf("call during drain %d: %v", i, err)
								}
							}
						})
					}
					calls.Wait()
					synctest.Wait()
					if _, err := client.Check(t.Context(), &healthpb.HealthCheckRequest{}); err != nil || len(ends[end].all()) != i+2 {
						t.Fatalf("after %d drains: %d connections, error %v", i+1, len(ends[end].all()), err)
					}
				}
				service.SetServingStatus("", healthpb.HealthCheckResponse_NOT_SERVING)
				if resp, err := stream.Recv(); resp.GetStatus() != healthpb.HealthCheckResponse_NOT_SERVING {
					t.Errorf("the stream on the first connection got %v, %v", resp, err)
				}
			})
		})
	}
}

// pipe is a connection that reads from and writes to a buffer.
type pipe struct {
	net.Conn

	buf *bytes.Buffer
}

func (p pipe) Read(b []byte) (int, error)  { return p.buf.Read(b) }
func (p pipe) Write(b []byte) (int, error) { return p.buf.Write(b) }

// randomFrames returns a valid sequence of frames from a server.
func randomFrames(t *testing.T, r *rand.Rand) []byte {
	t.Helper()
	var buf bytes.Buffer
	f := http2.NewFramer(&buf, nil)
	errs := []error{f.WriteSettings()}
	for range 10 {
		if r.IntN(2) == 0 {
			errs = append(errs, f.WriteData(1, false, make([]byte, r.IntN(3)*r.IntN(200))))
			continue
		}
		errs = append(errs, f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: make([]byte, 1+r.IntN(20))}),
			f.WriteContinuation(1, false, nil), f.WriteContinuation(1, true, make([]byte, r.IntN(20))))
	}
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
	return buf.Bytes()
}

func TestOneGoAwayIsInsertedAtAValidPlaceHoweverTheStreamIsSplit(t *testing.T) {
	t.Parallel()
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 0))
		frames := randomFrames(t, r)
		drainAt := r.IntN(len(frames))

		var read, written bytes.Buffer
		client, server := Client(pipe{buf: bytes.NewBuffer(slices.Clone(frames))}), Server(pipe{buf: &written})
		for err := error(nil); err == nil; {
			if read.Len() >= drainAt {
				client.Drain()
			}
			_, err = io.CopyN(&read, client, 1+r.Int64N(30))
			if err != nil && !bytes.Contains(read.Bytes(), []byte(goAway)) { // the last chunk passed drainAt
				client.Drain()
				_, _ = io.Copy(&read, client)
			}
		}
		for rest := frames; len(rest) > 0; {
			n := min(len(rest), 1+r.IntN(30))
			if len(frames)-len(rest)+n > drainAt {
				server.Drain()
			}
			_, _ = server.Write(rest[:n]) // a buffer does not fail
			rest = rest[n:]
		}

		for end, got := range map[string][]byte{"client": read.Bytes(), "server": written.Bytes()} {
			if !bytes.Equal(bytes.Replace(got, []byte(goAway), nil, 1), frames) {
				t.Fatalf("seed %d, %s: the other frames were changed", seed, end)
			}
			framer, goAways := http2.NewFramer(nil, bytes.NewReader(got)), 0
			for i := 0; ; i++ {
				frame, err := framer.ReadFrame() // also rejects a frame inside a header block
				if err == io.EOF {               //nolint:errorlint // ReadFrame returns it unwrapped
					break
				}
				if err != nil {
					t.Fatalf("seed %d, %s: frame %d: %v", seed, end, i, err)
				}
				if g, ok := frame.(*http2.GoAwayFrame); ok && i > 0 && g.ErrCode == http2.ErrCodeNo && g.LastStreamID == 1<<31-1 {
					goAways++
				}
			}
			if goAways != 1 {
				t.Fatalf("seed %d, %s: got %d GOAWAY frames after the first frame, want 1", seed, end, goAways)
			}
		}
	}
}
