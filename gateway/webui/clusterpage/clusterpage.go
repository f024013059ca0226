// Package clusterpage serves the page that shows the cluster's health, members, capacity and traffic.
package clusterpage

import (
	"context"
	"embed"
	"html/template"
	"net/http"
	"slices"
	"time"

	"github.com/ringmod/ringmod/gateway/webui/history"
	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cluster/capacity"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

//go:embed cluster.html cluster.css
var files embed.FS

const refreshInterval = 2 * time.Second

// Status is the state of the cluster at one time.
type Status struct {
	Response *ringmodv1.StatusResponse
	Time     time.Time
	// Local is set if no node responded, so that Response has only what the gateway knows.
	Local bool
}

// Config configures the page.
type Config struct {
	Site *page.Site
	// Self is the gateway's ID.
	Self string
	// Status is called for every page view, so it must cache its result.
	Status func(context.Context) Status
	// View returns the placement, or nil if it is not known yet.
	View    func() *ring.View
	History *history.History
	// Usage counts the readers and the versions that are gone from their source.
	Usage func(context.Context) (coverage.Result[*ringmodv1.UsageResponse], error)
}

// data is the content of the page.
type data struct {
	Local     bool
	Health    assessment
	Summaries []*ringmodv1.RegionStatus
	Details   *details // nil unless the viewer is an admin
}

// details is the part of the page that only admins see.
type details struct {
	topology

	Self     string
	Gateways []gateway
	Traffic  traffic
	Capacity []capacity.Row
	Savings  *savings
	Usage    *ringmodv1.UsageResponse // nil if unknown
}

// HasEdges reports whether a gateway has a disk cache.
func (d *details) HasEdges() bool {
	return slices.ContainsFunc(d.Gateways, func(g gateway) bool { return g.Edge })
}

// New returns the handler of /-/cluster.
func New(cfg Config) http.Handler {
	t := cfg.Site.Template(files, "cluster", template.FuncMap{
		"percent": percent, "spans": spans, "hitRatio": health.HitRatio, "duration": textfmt.Duration, "gatewayAddress": presence.GatewayAddress,
		"cacheShare": capacity.CacheShare,
	})
	usage := &recentUsage{fetch: cfg.Usage}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		v := viewer.FromContext(r.Context())
		selected, ok := findRange(r.URL.Query().Get("range"))
		if !ok {
			cfg.Site.Message(w, r, page.Message{
				Status: http.StatusBadRequest, Section: "cluster", Title: "Unknown time range", Text: "The range parameter must be 15m, 1h or 6h.",
			})
			return
		}
		status := cfg.Status(r.Context())
		d := data{Local: status.Local, Health: assess(status, v), Summaries: status.Response.GetRegions()}
		if v.Admin {
			d.Details = &details{
				topology: newTopology(status, cfg.View()), Self: cfg.Self,
				Gateways: gateways(status.Response, cfg.Self), Traffic: newTraffic(cfg.History, selected),
				Capacity: capacity.Rows(status.Response, page.Size), Savings: newSavings(status.Response.GetTraffic()),
				Usage: usage.get(r.Context()),
			}
		}
		t.Render(w, r, page.Page{Title: "Cluster", Section: "cluster", Refresh: refreshInterval, Data: d})
	})
}
