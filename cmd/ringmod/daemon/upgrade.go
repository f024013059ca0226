package daemon

import (
	"context"
	"slices"
)

// UpgradeSteps describes the defaults of this release that refuse what the previous one allowed with these options,
// and what to do about each. Call it after Resolve.
func (o *Options) UpgradeSteps(ctx context.Context) ([]string, error) {
	publicNames, err := o.PublicNamesStep(ctx)
	return slices.DeleteFunc([]string{o.grantStep(), publicNames, o.AutomaticKeysStep()}, func(step string) bool { return step == "" }), err
}

func (o *Options) grantStep() string {
	mayHavePrivate := o.hasPrivate() || !o.Node || len(o.Join) > 0 // other nodes may have patterns
	hasTokenFile := o.AuthFile != "" || o.RequireTokens
	if !o.Gateway || hasTokenFile || !mayHavePrivate {
		return ""
	}
	refused := "clients of a system service, behind a reverse proxy or in a container"
	switch {
	case !o.hasLocalClients():
		refused = "all clients"
	case !IsLoopback(o.HTTPAddr):
		refused = "clients on other machines, and all clients of a system service,"
	}
	return "Unless the shared settings have a token file, " + refused + " get 403 for private modules. " +
		"Set --auth-file to a file with tokens, or with the line 'anyone - *' to serve everyone."
}
