package gateway

import (
	"net/http"
	"strings"
	"time"

	"github.com/ringmod/ringmod/gateway/setup"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	// maxPages limits the pages that are being rendered or written. Assets do not count.
	maxPages = 64
	// pageQueueTimeout is how long a page other than "/" waits when maxPages is reached.
	pageQueueTimeout = 2 * time.Second
	// pollHeader marks the requests with which an open page updates itself.
	pollHeader = "Ringmod-Live"
)

// mountUI is like mount, but limits concurrent pages and adds a setup.Info to their context.
func mountUI(h http.Handler, rt route) func(*Gateway, *exchange, resource) {
	if rt.check == checkPublic { // a static asset, which is not subject to maxPages
		return func(g *Gateway, x *exchange, _ resource) {
			x.routine = true
			if r, ok := g.withViewer(x, rt.check); ok {
				h.ServeHTTP(x, r)
			}
		}
	}
	home := rt.path == "/"
	return func(g *Gateway, x *exchange, res resource) {
		limitUnreadBody(x)
		x.routine = rt.live && x.r.Header.Get(pollHeader) != ""
		if !g.acquirePage(x, !home) {
			if home { // load balancers probe "/", so fall back to the setup page instead of failing
				g.servePage(x, res)
				return
			}
			x.Header().Set("Retry-After", "5")
			x.reject(http.StatusServiceUnavailable, "too many concurrent web UI requests: retry in a few seconds")
			return
		}
		defer func() { <-g.pageSlots }()
		r, ok := g.withViewer(x, rt.check)
		if !ok {
			return
		}
		info := setup.Info{Address: displayAddress(g.cfg.PublicURL, r)}
		if home {
			info = g.page.info(r)
		}
		h.ServeHTTP(x, r.WithContext(setup.NewContext(r.Context(), info)))
	}
}

func (g *Gateway) acquirePage(x *exchange, wait bool) bool {
	if work.TrySend(g.pageSlots, struct{}{}) {
		return true
	}
	if !wait {
		return false
	}
	select {
	case g.pageSlots <- struct{}{}:
		return true
	case <-x.r.Context().Done():
	case <-time.After(pageQueueTimeout):
	}
	return false
}

// isUnknownRoute matches paths under "/-/" that do not look like GOPROXY requests. A malformed
// GOPROXY request, such as one under the mistyped "/-/ages/7d", must get 400 instead, because a 404
// would make the go command silently try the next proxy.
func (g *Gateway) isUnknownRoute(r *http.Request) bool {
	path := g.pathOf(r)
	if path+"/" == agePrefix { // parseObject responds with an error about the missing duration
		return false
	}
	if !strings.HasPrefix(path, "/-/") {
		return path == "/-"
	}
	isProxyRequest := strings.Contains(path, "/@") || strings.Contains(path, "/sumdb/")
	return !isProxyRequest
}

func (g *Gateway) serveUIDisabled(x *exchange, _ resource) {
	limitUnreadBody(x)
	x.reject(http.StatusNotFound, "not found: the web UI is disabled on this gateway; the operator can enable it with --web-ui on")
}

func (g *Gateway) serveUnknownRoute(x *exchange, _ resource) {
	x.reject(http.StatusNotFound, "not found: this gateway has no such route; for setup instructions, see "+displayAddress(g.cfg.PublicURL, x.r).URL()+"/")
}
