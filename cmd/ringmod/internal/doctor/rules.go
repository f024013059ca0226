package doctor

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
)

// rules lists the ways in which this machine bypasses the rules of the first gateway that has any.
func (x *exam) rules(ctx context.Context) {
	for _, g := range x.gateways {
		if g.ringmod && g.usable && x.hasRules(ctx, g) {
			x.say(OK, "rules", "", "%s enforces rules; to check a project, run 'ringmod rules check .'", g)
			x.proxyBypasses(g)
			x.localBypasses()
			return
		}
	}
}

func (x *exam) hasRules(ctx context.Context, g *gateway) bool {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var doc struct {
		HasRules bool `json:"has_rules"`
	}
	a, err := x.get(ctx, g.base(), "-/api/v1/rules/decisions?limit=1")
	return err == nil && a.status == http.StatusOK && json.Unmarshal(a.body, &doc) == nil && doc.HasRules
}

func (x *exam) proxyBypasses(g *gateway) {
	list := x.Go["GOPROXY"]
	if entries(list)[0] != g.entry {
		x.say(Note, "rules", x.set("GOPROXY", g.Text), "the rules do not apply to modules that an earlier GOPROXY entry serves")
	}
	if g.next && g.Sep == "|" {
		x.say(Note, "rules", x.set("GOPROXY", strings.ReplaceAll(list, "|", ",")), "with '|' in GOPROXY, the go command downloads refused versions from the next entry")
	}
	if patterns := x.Go["GONOPROXY"]; patterns != "" && patterns != "none" {
		x.say(Note, "rules", "", "the rules do not apply to modules that match GONOPROXY or GOPRIVATE (%s)", patterns)
	}
}

func (x *exam) localBypasses() {
	for _, name := range []string{"GOWORK", "GOMOD"} {
		if file := x.Go[name]; filepath.IsAbs(file) {
			vendor := filepath.Join(filepath.Dir(file), "vendor")
			if _, err := os.Stat(filepath.Join(vendor, "modules.txt")); err == nil {
				x.say(Note, "rules", "ringmod rules check .", "the rules do not apply to builds from %s", vendor)
			}
			break // a workspace ignores the vendor directories of its modules
		}
	}
	if dir := x.Go["GOMODCACHE"]; dir != "" {
		if cached, _ := os.ReadDir(filepath.Join(dir, "cache", "download")); len(cached) > 0 {
			x.say(Note, "rules", "ringmod rules check .", "the rules do not apply to versions that are already in the module cache (%s)", dir)
		}
	}
}
