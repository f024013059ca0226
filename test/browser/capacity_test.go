package browser

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/ringmod/ringmod/gateway/webui/clusterpage"
	"github.com/ringmod/ringmod/gateway/webui/history"
	"github.com/ringmod/ringmod/gateway/webui/page"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/health/healthtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func TestClusterPageWithAMonthOfDataPassesTheAudit(t *testing.T) {
	t.Parallel()
	site := page.NewSite(page.Config{Tokens: func(*http.Request) bool { return false }})
	cluster := clusterpage.New(clusterpage.Config{
		Site: site, Self: "gw-eu", History: history.New(nil), View: func() *ring.View { return nil },
		Usage: func(context.Context) (coverage.Result[*ringmodv1.UsageResponse], error) {
			return coverage.Of(&ringmodv1.UsageResponse{Readers: 287, GoneVersions: 4}), nil
		},
		Status: func(context.Context) clusterpage.Status {
			return clusterpage.Status{Response: healthtest.AfterAMonth(), Time: healthtest.Now}
		},
	})
	mux := http.NewServeMux()
	mux.HandleFunc(page.AssetPrefix, site.ServeAsset)
	mux.HandleFunc("/-/cluster", func(w http.ResponseWriter, r *http.Request) {
		cluster.ServeHTTP(w, r.WithContext(viewer.NewContext(r.Context(), viewer.Unrestricted())))
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)

	b := newTab(t, server.URL)
	b.open("/-/cluster", http.StatusOK)
	run(b, b.pointAt("#savings summary", "Totals by day"))
	b.wantText("#capacity", "fits for about 12 days", "only 3 days of history")
	b.wantText("#savings-days", "2026-01-31", "2026-03-01", "us-2")
	b.audit()
}
