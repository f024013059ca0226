package config

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/node/credentials"
	"github.com/ringmod/ringmod/node/direct"
)

// UpgradeSteps describes the defaults of this release that refuse what the previous one allowed with these options,
// and what to do about each. Call it after Resolve.
func (o *Options) UpgradeSteps(ctx context.Context) ([]string, error) {
	publicNames, err := o.PublicNamesStep(ctx)
	return slices.DeleteFunc([]string{o.grantStep(), publicNames, o.AutomaticKeysStep()}, func(step string) bool { return step == "" }), err
}

func (o *Options) grantStep() string {
	mayHavePrivate := o.HasPrivate() || !o.Node || len(o.Join) > 0 // other nodes may have patterns
	hasTokenFile := o.AuthFile != "" || o.RequireTokens
	if !o.Gateway || hasTokenFile || !mayHavePrivate {
		return ""
	}
	refused := "clients of a system service, behind a reverse proxy or in a container"
	switch {
	case !o.HasLocalClients():
		refused = "all clients"
	case !IsLoopback(o.HTTPAddr):
		refused = "clients on other machines, and all clients of a system service,"
	}
	return "Unless the shared settings have a token file, " + refused + " get 403 for private modules. " +
		"Set --auth-file to a file with tokens, or with the line 'anyone - *' to serve everyone."
}

// PublicNamesStep returns the upgrade step for a node whose public modules may depend on its logins or its
// network, or "" if the configuration suggests none. Call it after Resolve. It does not use the network.
func (o *Options) PublicNamesStep(ctx context.Context) (string, error) {
	entries := strings.FieldsFunc(o.Upstream, func(c rune) bool { return c == ',' || c == '|' || c == ' ' })
	end := slices.IndexFunc(entries, func(entry string) bool { return entry == "direct" || entry == "off" })
	if !o.Node || end < 0 || entries[end] == "off" {
		return "", nil
	}
	var lost []string
	if hosts := o.publicNetrcHosts(entries[:end]); len(hosts) > 0 {
		lost = append(lost, "the netrc login for "+strings.Join(hosts, ", "))
	}
	creds, err := credentials.Open(credentials.Config{GitConfig: o.GitConfig})
	if err != nil {
		return "", err
	}
	if text := creds.GitConfig(ctx); len(text) > 0 {
		hasLogin, err := direct.GitConfigHasLogin(ctx, text)
		if err != nil {
			return "", err
		}
		if hasLogin {
			lost = append(lost, "the logins and SSH rewrites of --git-config")
		}
	}
	if direct.EnvironHasLogin() {
		lost = append(lost, "the node's SSH or Mercurial settings")
	}
	if end == 0 && len(o.Sumdbs) > 0 { // behind a proxy, "direct" rarely supplies a module that the database knows
		lost = append(lost, "access to internal addresses")
	}
	if end == 0 && o.HasPrivate() {
		lost = append(lost, "access to the repositories that match --private")
	}
	if len(lost) == 0 {
		return "", nil
	}
	return `Modules outside --private are fetched from "direct" without ` + strings.Join(lost, " or ") +
		": add those that depend on this to --private, or they get no new versions.", nil
}

// publicNetrcHosts returns the hosts with a netrc login, except those that are entirely private or are among the proxies.
func (o *Options) publicNetrcHosts(proxies []string) (hosts []string) {
	data, _ := textfile.Netrc.ReadFile(NetrcFile()) // the file may be missing
	for _, m := range netrc.Parse(data) {
		host := (&url.URL{Host: m.Name}).Hostname()
		isProxy := slices.ContainsFunc(proxies, func(entry string) bool {
			if !strings.Contains(entry, "://") {
				entry = "https://" + entry
			}
			u, err := url.Parse(entry)
			return err == nil && strings.EqualFold(u.Hostname(), host)
		})
		if !isProxy && !privacy.Patterns(o.Private).Match(host) && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}
