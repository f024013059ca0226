package direct_test

import (
	"net/http"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/node/direct"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestWebPageInPlaceOfRefsIsAnOutageOnceTheHostHasServedARepository(t *testing.T) {
	t.Parallel()
	const unseen = "git.example.com/other/y"
	for name, option := range map[string]func(*direct.Config){
		"public":        func(*direct.Config) {},
		"no login":      func(cfg *direct.Config) { cfg.Private = "git.example.com" },
		"login":         withEntry(t, "git.example.com: {token: a}"),
		"another entry": withEntry(t, "git.example.com/team: {token: a}\ngit.example.com/other: {token: b}"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			probing, rejected := withProber(t)
			var report func(*ringmodv1.MemberReport)
			h := newHost(t, probing, option, func(cfg *direct.Config) { cfg.Invalidated, report = nil, cfg.Prober.AddTo })
			filter := func(w http.ResponseWriter, r *http.Request, _ http.Handler) { html("<html>One moment</html>")(w, r) }

			h.Intercept(filter)
			h.wantListReason(t, unseen, cacheapi.NotFound)
			h.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) { next.ServeHTTP(w, r) })
			mustFetch(t, h.direct, team+"/@v/list")

			h.Intercept(filter)
			h.wantListReason(t, unseen, cacheapi.Broken)
			h.wantListReason(t, team, cacheapi.Broken)
			eventually(t, "the host to be reported as down", func() bool {
				var r ringmodv1.MemberReport
				report(&r)
				return len(r.GetSourceProblems()) > 0
			})
			if got := rejected(); len(got) > 0 {
				t.Errorf("rejected credentials: %q", got)
			}
		})
	}
}

func (h *host) wantListReason(t *testing.T, path string, want cacheapi.Reason) {
	t.Helper()
	if _, err := fetch(t, h.direct, path+"/@v/list"); cacheapi.ReasonOf(err) != want {
		t.Errorf("%s: got %v, want %v", path, err, want)
	}
}
