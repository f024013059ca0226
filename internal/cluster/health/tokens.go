package health

import (
	"cmp"
	"slices"

	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// AnyTokens reports whether any of the gateways is known to have a token file.
func AnyTokens(gateways []*ringmodv1.GatewayReport) bool {
	return slices.ContainsFunc(gateways, func(g *ringmodv1.GatewayReport) bool { return g.GetTokens().GetDigest() != "" })
}

// TokensLabel returns the digest of a gateway's token file, "none" if it needs no tokens, or "unknown"
// if it is waiting for the shared settings.
func TokensLabel(g *ringmodv1.GatewayReport) string {
	waiting := g.GetSettings().GetUnknown() && !g.GetSettings().GetOwnTokens()
	if waiting {
		return "unknown"
	}
	return cmp.Or(g.GetTokens().GetDigest(), "none")
}

// tokenFiles returns the token files that should be equal.
func (c *cluster) tokenFiles() (files []gatewayFile) {
	for _, g := range c.reports {
		files = appendFile(files, g, g.GetTokens(), TokensLabel(g), g.GetSettings().GetOwnTokens())
	}
	return files
}

func tokensInvalid(c *cluster) []finding {
	all := failures{}
	for _, g := range c.reports {
		all.add(g.GetId(), "", g.GetTokens().GetError())
	}
	return all.findings(gatewayGroup)
}

// gatewayOpen allows time only for the first cluster tokens to spread, not for a gateway that starts without tokens.
func gatewayOpen(c *cluster) []finding {
	files := c.tokenFiles()
	protected, open := existing(files), sliceutil.Filter(files, func(f gatewayFile) bool { return !f.exists })
	if len(protected) == 0 || len(open) == 0 {
		return nil
	}
	found := finding{who: gatewaysOf(open), values: placeholders{"others": gatewaysOf(protected)}}
	if !slices.ContainsFunc(protected, func(f gatewayFile) bool { return f.settled || !f.shared }) {
		found.verdict = ok
	}
	return []finding{found}
}

func tokensDiffer(c *cluster) []finding { return filesDiffer(existing(c.tokenFiles())) }

func issuerDown(c *cluster) []finding {
	all := failures{}
	for _, g := range c.reports {
		all.addList(g.GetId(), g.GetTokens().GetIssuers())
	}
	return all.findings(gatewayGroup)
}
