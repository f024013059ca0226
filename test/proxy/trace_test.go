package proxy

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	coltracepb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// Each request carries a trace context. Its spans must form a chain from the client through the
// gateway, the local node and, with --fetch shared, the home region's node to upstream. No span may
// contain credentials.
func TestTraceLeadsFromClientToUpstream(t *testing.T) {
	t.Parallel()
	for mode, isShared := range map[string]bool{"default": false, "shared": true} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			testTraceAcrossRegions(t, isShared)
		})
	}
}

func testTraceAcrossRegions(t *testing.T, isShared bool) {
	t.Helper()
	collector := newCollector(t)
	fake := upstreamtest.New(t)
	c := harness.NewCluster(t, "--upstream", fake.URL)
	for _, s := range []harness.Spec{{Name: "eu1", Region: "eu"}, {Name: "us1", Region: "us"}} {
		s.Env = collector.env()
		if isShared {
			s.Flags = []string{"--fetch", "shared"}
		}
		c.StartNode(s)
	}
	gw := c.StartGateway(harness.Spec{Name: "gw", Region: "eu", Env: collector.env()})
	c.WaitConverged()
	const modules = 8
	for i := range modules {
		fake.Add(upstreamtest.Module{Path: fmt.Sprintf("example.com/m%d", i), Version: "v1.0.0"})
		getTraced(t, gw, fmt.Sprintf("/example.com/m%d/@v/v1.0.0.mod", i), coldTraceID(i))
	}
	crossRegion, detours := 0, 0
	for i := range modules {
		path := collector.waitChain(t, coldTraceID(i), func(s span) bool { return s.GetName() == "upstream GET" })
		if through := visited(path); isShared && slices.Equal(through, []string{"us1", "eu1", "gw"}) {
			crossRegion++
		} else if want := []string{"eu1", "gw"}; !slices.Equal(through, want) {
			if detours++; detours > c.Failovers() {
				t.Errorf("m%d went through %v, want %v, preceded by us1 if --fetch shared makes that its home region", i, through, want)
			}
		}
		systest.Eventually(t, "the access log names the trace "+coldTraceID(i), func() bool { return strings.Contains(gw.Log(), coldTraceID(i)) })
	}
	if isShared && (crossRegion == 0 || crossRegion == modules) {
		t.Errorf("%d of %d traces crossed the regions, want some", crossRegion, modules)
	}

	next := c.StartGateway(harness.Spec{Name: "gw2", Region: "eu", Env: append(collector.grpcEnv(), "OTEL_TRACES_SAMPLER=parentbased_always_off")})
	c.WaitConverged()
	getTraced(t, next, "/example.com/m0/@v/v1.0.0.mod", warmTraceID)
	path := collector.waitChain(t, warmTraceID, func(s span) bool { return s.process == "eu1" })
	if got, want := visited(path), []string{"eu1", "gw2"}; !slices.Equal(got, want) {
		t.Errorf("the cache hit went through %v, want %v", got, want)
	}
	for _, secret := range []string{"hunter2", "opensesame"} {
		if collector.saw(secret) {
			t.Errorf("the collector received %q", secret)
		}
	}
}

// clientSpan is the ID of the client's span in every trace.
const clientSpan = "b7ad6b7169203331"

const warmTraceID = "0af7651916cd43dd8448eb211c80319c"

func coldTraceID(i int) string { return fmt.Sprintf("%032x", 0xc01d00+i) }

// getTraced requests path as part of a trace, with credentials that must not appear in any span.
func getTraced(t *testing.T, p *harness.Process, path, trace string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, p.URL()+path+"?token=hunter2", nil)
	if err != nil {
		t.Error(err)
		return
	}
	req.SetBasicAuth("ali", "opensesame")
	req.Header.Set("Traceparent", "00-"+trace+"-"+clientSpan+"-01")
	resp, err := p.Client().Do(req)
	if err != nil {
		t.Error(err)
		return
	}
	body, err := io.ReadAll(resp.Body)
	if _ = resp.Body.Close(); err != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("%s: %s, %v: %s", path, resp.Status, err, body)
	}
}

// A fetch belongs to the trace of the client that started it. The trace of a second client that
// shares the fetch must link to the first trace. The test retries if the second client arrives too
// late.
func TestTraceOfACoalescedRequestLinksToTheFirstTrace(t *testing.T) {
	t.Parallel()
	collector := newCollector(t)
	fake := upstreamtest.New(t)
	p := harness.ServeEnv(t, collector.env(), "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", "off")
	n := 0
	systest.Eventually(t, "the second trace leads to the first", func() bool {
		n++
		zip := fmt.Sprintf("/example.com/m%d/@v/v1.0.0.zip", n)
		fake.Add(upstreamtest.Module{Path: fmt.Sprintf("example.com/m%d", n), Version: "v1.0.0"})
		release := make(chan struct{})
		fake.Fault(zip, upstreamtest.Fault{Block: release})
		var clients sync.WaitGroup
		for i := range 2 {
			clients.Go(func() { getTraced(t, p, zip, coldTraceID(2*n+i)) })
			waitInFlight(t, p, i+1)
		}
		close(release)
		clients.Wait()
		chain := collector.waitChain(t, coldTraceID(2*n+1), func(span) bool { return true })
		return slices.ContainsFunc(chain[0].GetLinks(), func(l *tracepb.Span_Link) bool { return fmt.Sprintf("%x", l.GetTraceId()) == coldTraceID(2*n) })
	})
}

func TestTracingErrorsAreLoggedAndDoNotFailRequests(t *testing.T) {
	t.Parallel()
	closedURL := "http://" + reserve.Address(t)
	for _, test := range []struct {
		name string
		env  []string
		want string
	}{
		{"unsupported exporter", []string{"OTEL_TRACES_EXPORTER=zipkin"}, `tracing is disabled.*OTEL_TRACES_EXPORTER.*otlp, or to none`},
		{"no URL", []string{"OTEL_EXPORTER_OTLP_ENDPOINT=collector:4318"}, `tracing is disabled.*OTEL_EXPORTER_OTLP_ENDPOINT must be an http or https URL`},
		{"unsupported protocol", []string{"OTEL_EXPORTER_OTLP_ENDPOINT=" + closedURL, "OTEL_EXPORTER_OTLP_PROTOCOL=http/json"}, `tracing is disabled.*http/protobuf or grpc`},
		{"unreachable collector", []string{"OTEL_EXPORTER_OTLP_ENDPOINT=" + closedURL, "OTEL_BSP_SCHEDULE_DELAY=50", "OTEL_EXPORTER_OTLP_TIMEOUT=1000"}, `cannot export traces`},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t, upstreamtest.Module{Path: "example.com/m", Version: "v1.0.0"})
			p := harness.ServeEnv(t, test.env, "--data-dir", t.TempDir(), "--upstream", fake.URL, "--sumdb", "off")
			getTraced(t, p, "/example.com/m/@v/v1.0.0.info", warmTraceID)
			pattern := regexp.MustCompile(test.want)
			systest.Eventually(t, "a line in the log: "+test.want, func() bool { return pattern.MatchString(p.Log()) })
			p.Stop()
		})
	}
}

// collector is a fake OpenTelemetry collector that accepts spans over HTTP and gRPC.
type collector struct {
	coltracepb.UnimplementedTraceServiceServer

	url     string
	grpcURL string

	mu    sync.Mutex
	raw   []byte // all request bodies, concatenated
	spans []span
}

type span struct {
	*tracepb.Span

	process string // the service.instance.id attribute of the process that sent the span
}

func newCollector(t *testing.T) *collector {
	t.Helper()
	c := &collector{}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		var req coltracepb.ExportTraceServiceRequest
		if err == nil {
			err = proto.Unmarshal(body, &req)
		}
		if err != nil || r.URL.Path != "/v1/traces" {
			t.Errorf("invalid export request to %s: %v", r.URL.Path, err)
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		c.record(body, &req)
	}))
	t.Cleanup(srv.Close)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	overGRPC := grpc.NewServer()
	coltracepb.RegisterTraceServiceServer(overGRPC, c)
	go func() { _ = overGRPC.Serve(l) }() // returns after Stop
	t.Cleanup(overGRPC.Stop)
	c.url, c.grpcURL = srv.URL, "http://"+l.Addr().String()
	return c
}

// Export implements the OTLP trace service.
func (c *collector) Export(_ context.Context, req *coltracepb.ExportTraceServiceRequest) (*coltracepb.ExportTraceServiceResponse, error) {
	body, err := proto.Marshal(req)
	if err == nil {
		c.record(body, req)
	}
	return &coltracepb.ExportTraceServiceResponse{}, err
}

// env returns variables that make a process export its spans to c over HTTP, with little delay.
func (c *collector) env() []string {
	return []string{"OTEL_EXPORTER_OTLP_ENDPOINT=" + c.url, "OTEL_BSP_SCHEDULE_DELAY=50"}
}

func (c *collector) grpcEnv() []string {
	return []string{"OTEL_EXPORTER_OTLP_ENDPOINT=" + c.grpcURL, "OTEL_EXPORTER_OTLP_PROTOCOL=grpc", "OTEL_BSP_SCHEDULE_DELAY=50"}
}

func (c *collector) record(body []byte, req *coltracepb.ExportTraceServiceRequest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.raw = append(c.raw, body...)
	for _, resource := range req.GetResourceSpans() {
		var process string
		for _, a := range resource.GetResource().GetAttributes() {
			if a.GetKey() == "service.instance.id" {
				process = a.GetValue().GetStringValue()
			}
		}
		for _, scope := range resource.GetScopeSpans() {
			for _, s := range scope.GetSpans() {
				c.spans = append(c.spans, span{s, process})
			}
		}
	}
}

func (c *collector) saw(text string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return bytes.Contains(c.raw, []byte(text))
}

// waitChain waits until a span that satisfies match has a complete chain of parents up to
// clientSpan. It returns that span and its ancestors, innermost first.
func (c *collector) waitChain(t *testing.T, trace string, match func(span) bool) (chain []span) {
	t.Helper()
	systest.Eventually(t, "trace "+trace+" leads to the client's span", func() bool {
		chain = c.ancestors(trace, match)
		return len(chain) > 0 && fmt.Sprintf("%x", chain[len(chain)-1].GetParentSpanId()) == clientSpan
	})
	return chain
}

func (c *collector) ancestors(trace string, match func(span) bool) (way []span) {
	c.mu.Lock()
	defer c.mu.Unlock()
	byID := make(map[string]span)
	var s span
	for _, candidate := range c.spans {
		if fmt.Sprintf("%x", candidate.GetTraceId()) != trace {
			continue
		}
		byID[string(candidate.GetSpanId())] = candidate
		if match(candidate) {
			s = candidate
		}
	}
	for ok := s.Span != nil; ok; s, ok = byID[string(s.GetParentSpanId())] {
		way = append(way, s)
	}
	return way
}

// visited returns the processes along a chain of spans, without consecutive duplicates.
func visited(chain []span) (names []string) {
	for _, s := range chain {
		names = append(names, s.process)
	}
	return slices.Compact(names)
}
