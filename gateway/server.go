package gateway

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// idleTimeout exceeds the time for which a load balancer reuses a connection: up to 4000 s on AWS, and 600 s
// on Google Cloud. If the gateway closed it first, a request could get 502, which the go command does not retry.
const idleTimeout = 4020 * time.Second

// Server returns a server for g with limits for a public listener: 32 KiB of request headers within
// 10 s, and an idle timeout of 4020 s. A Gateway sets its own write deadlines. Errors from
// net/http go to logger, which may be nil, at debug level.
func Server(g http.Handler, logger *slog.Logger) *http.Server {
	logger = cmp.Or(logger, slog.New(slog.DiscardHandler))
	return &http.Server{
		Handler:                      g,
		ReadHeaderTimeout:            10 * time.Second,
		IdleTimeout:                  idleTimeout,
		MaxHeaderBytes:               32 << 10,
		ErrorLog:                     slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
		DisableGeneralOptionsHandler: true,
		ConnContext:                  func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
	}
}

// Admin returns the handler of the admin listener, which must not be public. It serves /metrics,
// /debug/pprof/, /healthz and /readyz. /readyz fails if the optional ready function does.
// It omits /debug/pprof/cmdline, because flags can contain passwords.
func Admin(metrics prometheus.Gatherer, ready func() error) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/metrics", promhttp.HandlerFor(metrics, promhttp.HandlerOpts{}))
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { adminExchange(w, r).adminNotFound() })
	mux.HandleFunc("/healthz", func(w http.ResponseWriter, r *http.Request) { adminExchange(w, r).writeReadiness(nil) })
	mux.HandleFunc("/readyz", func(w http.ResponseWriter, r *http.Request) { adminExchange(w, r).writeReadiness(ready) })
	return mux
}

// adminExchange returns an exchange that never sets a write deadline. A deadline would persist on
// the connection and could cut off a later, long-running profile request.
func adminExchange(w http.ResponseWriter, r *http.Request) *exchange {
	now := time.Now()
	return &exchange{ResponseWriter: w, r: r, start: now, deadline: now.Add(24 * time.Hour)}
}

// adminNotFound responds to an unknown path on the admin port. A path that the gateway port serves
// gets 400, because after a 404 the go command would try the next proxy.
func (x *exchange) adminNotFound() {
	if name := strings.TrimPrefix(x.r.URL.Path, "/"); isServed(routeTable(), name) {
		x.reject(http.StatusBadRequest, "this is the admin port (--admin-addr); set GOPROXY to the gateway port (--http-addr)")
		return
	}
	http.NotFound(x.ResponseWriter, x.r)
}
