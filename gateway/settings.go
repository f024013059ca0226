package gateway

import (
	"context"
	"time"
)

// pageSettingsWait is short because load balancers probe "/".
const pageSettingsWait = 2 * time.Second

// awaitSettings waits until the gateway knows the cluster's tokens and rules, if the route depends on them.
// If the request cannot be served, it writes the response and returns false.
func (g *Gateway) awaitSettings(x *exchange, rt *route) bool {
	switch {
	case rt.check == checkPublic, rt.check == checkSignature:
		return true
	case rt.check == checkOptional && rt.path != signInPrefix:
		ctx, cancel := context.WithTimeout(x.r.Context(), pageSettingsWait)
		defer cancel()
		x.unsettled = g.cfg.Settings.Await(ctx) != nil
		return true
	}
	err := g.cfg.Settings.Await(x.r.Context())
	if err == nil {
		return true
	}
	res, valid := resource{}, true
	if rt.parse != nil { // so that the response and the log name the module
		res, valid = rt.parse(g, x, g.pathOf(x.r))
	}
	if valid {
		g.deny(x, res, err)
	}
	return false
}

func (c *Config) gatewayURLs() []string {
	if c.Settings == nil {
		return nil
	}
	return c.Settings.Snapshot().URLs
}
