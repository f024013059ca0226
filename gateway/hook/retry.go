package hook

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/work"
)

const (
	retryFor    = 10 * time.Minute // keep in sync with the text of the 202 response
	maxRetrying = 64               // maximum webhooks retried concurrently
)

var retryBackoff = work.Backoff{Min: time.Second, Max: 30 * time.Second}

// retry repeats the refresh of paths in the background until it succeeds, and calls forget on
// giving up. It returns false if too many webhooks are being retried already.
func (h *Handler) retry(ctx context.Context, paths []string, forget func()) bool {
	if !work.TrySend(h.retrySlots, struct{}{}) {
		return false
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), retryFor)
	go func() {
		defer func() { <-h.retrySlots }()
		defer cancel()
		for attempt := 0; ; attempt++ {
			if work.Sleep(ctx, retryBackoff.Delay(attempt)) != nil {
				forget()
				h.log.ErrorContext(ctx, "webhook dropped because no node could be notified: run 'ringmod refresh'", "module", paths[0])
				return
			}
			if h.refreshAll(ctx, paths) == nil {
				h.log.InfoContext(ctx, "webhook forwarded to the nodes", "module", paths[0])
				return
			}
		}
	}()
	return true
}
