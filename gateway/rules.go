package gateway

import (
	"net/http"

	"github.com/ringmod/ringmod/gateway/authz"
	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/target"
)

func (g *Gateway) denyByRule(x *exchange, mode cacheapi.Mode) {
	v := x.verdict
	if v.Undated {
		if err := g.findVersion(x, v, mode); cacheapi.ReasonOf(err).Absent() {
			x.verdict = nil
			x.fail(err)
			return
		}
	}
	x.err = authz.ErrDeniedByRule
	x.Header()["Cache-Status"] = []string{"ringmod; fwd=bypass; detail=rule"}
	status := http.StatusForbidden
	if v.LicensesUnknown() {
		status = http.StatusServiceUnavailable
		x.Header().Set("Retry-After", "5")
	}
	text := v.Message(v.Module) + "\n"
	if v.AdvisesGet(v.Module) {
		text += replaceAdvice
	}
	x.writeText(status, text, noStore)
}

// replaceAdvice follows a go get command, which fails with the same 403 if a replace directive selects the version.
// It fits into the space that the longest policy message leaves of the 648 bytes that the go command shows.
const replaceAdvice = "If a replace directive names it, edit that.\n"

func (g *Gateway) findVersion(x *exchange, v *engine.Verdict, mode cacheapi.Mode) error {
	mod, err := target.ForVersion(v.Module, target.Mod)
	if err != nil || g.immutable.get(mod.String()) != nil {
		return err
	}
	_, _, err = g.flights.do(x.fetchContext(), cacheapi.Request{Target: mod, Mode: mode, Refresh: g.cfg.Refreshes.Latest(mod.Path).Number}, g.loadShared)
	return err
}

// hashInMemory implements engine.Memory.
func (g *Gateway) hashInMemory(object string) string {
	if e := g.immutable.get(object); e != nil {
		return e.h1
	}
	return ""
}

// recordVerdict records a rule's decision on a zip, if the zip was denied or successfully served.
func (g *Gateway) recordVerdict(x *exchange) {
	if v := x.verdict; v != nil && (v.Denied || x.status < http.StatusBadRequest) {
		g.cfg.Policy.Record(v.Module, v.Decision, x.reader)
	} else {
		x.verdict = nil
	}
}

// shortLived gives a zip the Cache-Control of a list, so that new rules apply within a minute.
func shortLived(values []string) []string {
	zip, list := &kindHeaders[target.Zip], &kindHeaders[target.List]
	switch {
	case len(values) != 1:
	case values[0] == zip.public[0]:
		return list.public
	case values[0] == zip.private[0]:
		return list.private
	}
	return values
}
