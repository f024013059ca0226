// Package hook receives push webhooks from GitHub, GitLab, Gitea, Forgejo, Bitbucket and Azure DevOps.
//
// A webhook only triggers a refresh, so a spurious one costs upstream requests but cannot cause a
// wrong response. The handler of POST /-/hooks/push behaves as follows:
//   - A webhook must be signed with one of the Secrets, or carry one as a GitLab token or Basic
//     password. Comparisons take constant time.
//   - A duplicate delivery, with the same ID, body and paths, is ignored and returns 200. Each gateway
//     remembers at least 4,096 deliveries for up to a day. Frequent repeats of a body return 429.
//   - A push for which no module path is known returns 422.
//   - If no node is reachable, the handler returns 202 and retries for 10 minutes, because hosts
//     such as GitHub send a webhook only once. With 64 retries running, it returns 503 instead. If
//     the handler gives up, a redelivery does not count as a duplicate.
//   - Refreshes of a path are limited to one per second. Webhooks within that second share the next
//     refresh.
package hook

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/ringmod/ringmod/gateway/reply"
	"github.com/ringmod/ringmod/internal/cluster/refresh"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/lru"
)

const (
	maxBody       = 1 << 20          // bytes; a push of hundreds of commits may exceed it
	maxConcurrent = 64               // maximum webhooks handled concurrently
	timeout       = 10 * time.Second // for reading a body, and for each refresh
)

// Config configures a Handler.
type Config struct {
	Secrets *Secrets // required
	// Refresh (required) invalidates the cached documents of s. Its errors go into the response.
	Refresh func(ctx context.Context, s refresh.Subject) error
	Logger  *slog.Logger // if nil, nothing is logged
}

// Handler is the http.Handler for push webhooks.
type Handler struct {
	cfg        Config
	log        *slog.Logger
	slots      chan struct{}
	retrySlots chan struct{} // semaphore for background retries
	seen       deliveries
	throttle   throttle
}

// New returns a Handler. It does no I/O.
func New(cfg Config) *Handler {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	seen := lru.New[[sha256.Size]byte, time.Time](maxSeen)
	repeats := lru.New[[sha256.Size]byte, *rate.Limiter](maxSeen)
	limiters := lru.New[string, *rate.Limiter](maxLimiters)
	return &Handler{
		cfg: cfg, log: cfg.Logger, slots: make(chan struct{}, maxConcurrent), retrySlots: make(chan struct{}, maxRetrying),
		seen:     deliveries{all: seen, repeats: repeats},
		throttle: throttle{limiters: limiters},
	}
}

type response struct {
	status int
	text   string
}

// ServeHTTP handles one webhook.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	resp := h.handle(w, r)
	reply.Write(w, r, resp.status, resp.text)
}

func (h *Handler) handle(w http.ResponseWriter, r *http.Request) response {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		return response{http.StatusMethodNotAllowed, "method not allowed: send webhooks with POST"}
	}
	if !work.TrySend(h.slots, struct{}{}) {
		return response{http.StatusServiceUnavailable, "too many concurrent webhooks"}
	}
	defer func() { <-h.slots }()
	if !isSigned(r.Header) {
		return response{http.StatusForbidden, "missing signature: configure the webhook with a secret from --hook-secret-file"}
	}
	// The error is ignored so that ResponseWriters without deadlines, as in tests, still work.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(timeout))
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return response{http.StatusRequestEntityTooLarge, fmt.Sprintf("request body exceeds %d bytes: send only tag events, or push fewer commits at a time", maxBody)}
	}
	if err != nil {
		return response{http.StatusBadRequest, "incomplete request body"}
	}
	if !h.cfg.Secrets.match(r.Context(), r.Header, body) {
		h.log.WarnContext(r.Context(), "webhook rejected: invalid signature; give the code host a secret from --hook-secret-file", "remote", r.RemoteAddr)
		return response{http.StatusForbidden, "invalid signature: it matches no secret in --hook-secret-file"}
	}
	return h.handleVerified(r, body)
}

func (h *Handler) handleVerified(r *http.Request, body []byte) response {
	event := eventOf(r.Header)
	if !isPush(event) {
		return response{http.StatusOK, fmt.Sprintf("signature verified; ignoring event %.40q", event)}
	}
	paths, err := pathsOf(payloadOf(r.Header, body))
	if err != nil {
		return response{http.StatusBadRequest, err.Error()}
	}
	extra, err := modulesOf(r.URL.Query())
	if err != nil {
		return response{http.StatusBadRequest, err.Error()}
	}
	paths = sliceutil.Unique(append(paths, extra...))
	if len(paths) == 0 && event == systemHook {
		return response{http.StatusOK, "signature verified; the payload names no repository that could contain modules"}
	}
	if len(paths) == 0 {
		return response{http.StatusUnprocessableEntity, "signature verified, but the payload has no repository URL that is a module path: add ?module=PATH to the webhook's URL"}
	}
	forget, err := h.seen.add(deliveryOf(r.Header), body, paths)
	if errors.Is(err, errDuplicate) {
		return response{http.StatusOK, err.Error()}
	}
	if err != nil {
		return response{http.StatusTooManyRequests, err.Error()}
	}
	if err := h.refreshAll(r.Context(), paths); err != nil {
		reason := strings.ToValidUTF8(err.Error(), "")
		if h.retry(r.Context(), paths, forget) {
			h.log.WarnContext(r.Context(), "failed to forward webhook to the nodes, retrying", "module", paths[0], "err", err)
			return response{http.StatusAccepted, "failed to notify the nodes, retrying for 10 minutes: " + reason}
		}
		forget()
		h.log.WarnContext(r.Context(), "failed to forward webhook to the nodes", "module", paths[0], "err", err)
		return response{http.StatusServiceUnavailable, "failed to notify the nodes: " + reason}
	}
	h.log.InfoContext(r.Context(), "webhook accepted", "module", paths[0], "modules", len(paths), "event", event)
	return response{http.StatusOK, "refreshing " + strings.Join(paths, ", ") + ", including nested modules"}
}

// refreshAll refreshes paths concurrently, so that a hung node delays the webhook only once.
func (h *Handler) refreshAll(ctx context.Context, paths []string) error {
	var group errgroup.Group
	for _, path := range paths {
		group.Go(func() error { return h.throttle.do(ctx, path, h.cfg.Refresh) })
	}
	return group.Wait()
}
