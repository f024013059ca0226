package gatewayclient

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"

	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/internal/config/goenv"
)

// RulesRoute is the request, relative to a gateway's URL, whose response [ParseRules] reads.
const RulesRoute = "-/api/v1/rules/decisions?limit=1"

// Rules identifies the rules of a proxy. The zero value means that they are unknown.
type Rules struct {
	Present, Absent bool
	fingerprint     string
}

// ParseRules reads a gateway's response to RulesRoute.
func ParseRules(status int, header http.Header, body []byte) Rules {
	var doc struct {
		HasRules bool `json:"has_rules"`
	}
	if status != http.StatusOK || json.Unmarshal(body, &doc) != nil {
		return Rules{Absent: status == http.StatusNotFound}
	}
	return Rules{Present: doc.HasRules, Absent: !doc.HasRules, fingerprint: header.Get(api.RulesHeader)}
}

// Compare returns a warning about a fallback gateway with the given rules, or "" if they are known to equal r.
func (r Rules) Compare(fallback string, rules Rules) string {
	switch {
	case rules.Absent:
		return "the fallback " + fallback + " has no rules, so the go command downloads refused versions from it"
	case r.fingerprint == "" || rules.fingerprint == "":
		return "cannot check that the fallback " + fallback + " has the same rules; a gateway is down or needs a token"
	case r.fingerprint != rules.fingerprint:
		return "the fallback " + fallback + " has different rules, so the go command may download refused versions from it; ask the operators to run 'ringmod status'"
	}
	return ""
}

// Rules identifies the gateway's rules.
func (c *Client) Rules(ctx context.Context) Rules {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	u, err := c.url.JoinPath("/").Parse(RulesRoute)
	if err != nil {
		return Rules{}
	}
	resp, err := c.do(ctx, http.MethodGet, u, nil)
	if err != nil {
		return Rules{}
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponse)) // a truncated body does not parse
	return ParseRules(resp.StatusCode, resp.Header, body)
}

// RulesAt identifies the rules of a GOPROXY entry, with only the credentials that are configured for its host.
func RulesAt(ctx context.Context, entry *url.URL, env goenv.Settings) (_ Rules, mayBeGateway bool) {
	if isPublicMirror(entry) {
		return Rules{Absent: true}, false
	}
	c := newClient(ctx, BaseURL(entry), env)
	defer c.Close()
	switch isGateway, err := c.probe(ctx); {
	case err != nil:
		return Rules{}, true
	case !isGateway:
		return Rules{Absent: true}, false
	}
	return c.Rules(ctx), true
}
