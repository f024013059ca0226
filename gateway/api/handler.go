package api

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/ringmod/ringmod/internal/work"
)

// These limits keep queries from competing with downloads for memory and CPU.
const (
	maxRequests  = 32 // being read, queued, run or written
	maxQueries   = 4  // being run; a slow client does not occupy one
	queueTimeout = 5 * time.Second
	maxURL       = 8 << 10
	maxBody      = 1 << 20
	bodyTimeout  = 10 * time.Second
)

type handler struct {
	client            *Client
	requests, queries chan struct{} // semaphores
}

// NewHandler returns the handler for the paths below Prefix. The caller authenticates each request
// and puts its viewer into the context.
func NewHandler(c *Client) http.Handler {
	return &handler{client: c, requests: make(chan struct{}, maxRequests), queries: make(chan struct{}, maxQueries)}
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.ContentLength != 0 {
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTimeout))
	}
	r.Body = http.MaxBytesReader(w, r.Body, maxBody)
	if !work.TrySend(h.requests, struct{}{}) {
		writeError(w, r, errBusy)
		return
	}
	defer func() { <-h.requests }()
	op, err := h.parse(w.Header(), r)
	var body []byte
	if err == nil {
		body, err = h.run(r.Context(), op)
	}
	if err != nil {
		writeError(w, r, err)
		return
	}
	if digest := h.client.Policy.Status().GetDigest(); digest != "" {
		w.Header().Set(RulesHeader, digest[:fingerprintLength])
	}
	write(w, r, http.StatusOK, body)
}

// parse routes and validates a request. It sets Allow in header if the method is wrong.
func (h *handler) parse(header http.Header, r *http.Request) (operation, error) {
	if len(r.RequestURI) > maxURL {
		return nil, &apiError{http.StatusRequestURITooLong, codeInvalid, "URL is longer than 8 KiB: split the query"}
	}
	var paths, allowed []string
	for _, route := range Routes() {
		paths = append(paths, route.Path)
		if route.Path != r.URL.Path {
			continue
		}
		allowed = append(allowed, route.Method)
		if route.Method == http.MethodGet {
			allowed = append(allowed, http.MethodHead)
		}
		if !slices.Contains(allowed, r.Method) {
			continue
		}
		if route.Method == http.MethodGet && r.ContentLength > 0 {
			return nil, invalid("a GET request cannot have a body: use query parameters, or POST to check a list of versions")
		}
		return route.parse(h.client, r)
	}
	if allowed == nil {
		return nil, &apiError{http.StatusNotFound, codeNotFound, "unknown route: use " + strings.Join(slices.Compact(paths), ", ")}
	}
	header.Set("Allow", strings.Join(allowed, ", "))
	return nil, &apiError{http.StatusMethodNotAllowed, codeInvalid, "method not allowed: use " + header.Get("Allow")}
}

// run waits for a query slot and returns the encoded response.
func (h *handler) run(ctx context.Context, op operation) ([]byte, error) {
	select {
	case h.queries <- struct{}{}:
		defer func() { <-h.queries }()
	case <-time.After(queueTimeout):
		return nil, errBusy
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	resp, err := op(ctx)
	if err != nil {
		return nil, err
	}
	data, err := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(resp)
	if err != nil {
		return nil, err
	}
	var body bytes.Buffer
	err = json.Compact(&body, data) // protojson varies its white space between builds
	return body.Bytes(), err
}

func write(w http.ResponseWriter, r *http.Request, code int, body []byte) {
	body = append(body, '\n')
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(len(body)))
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(code)
	if r.Method != http.MethodHead {
		_, _ = w.Write(body)
	}
}
