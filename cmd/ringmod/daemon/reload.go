package daemon

import (
	"context"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/telemetry/promutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// watchFiles reports files that fail to reload. The roles must have added theirs to p.files.
func (p *Process) watchFiles() {
	if p.HTTPS != nil {
		p.files.Add("--tls-cert", func(context.Context) string { return p.HTTPS.Failure() })
	}
	if p.machine.Upstream == nil && p.machine.ConnectUpstream == nil { // a simulation reads no files
		if logins, err := netrc.Open(config.NetrcFile(), nil); err == nil { // the upstream client logs the errors
			p.files.Add("NETRC", logins.Check)
		}
	}
	p.run("files", p.files.Run)
	p.Metrics.MustRegister(promutil.Live(p.collectReloadFailures))
}

// reloadFailures omits tokens, rules and keys, which have their own fields in reports.
func (b *base) reloadFailures() (all []*ringmodv1.LoadFailure) {
	for _, f := range b.files.Failures() {
		all = append(all, &ringmodv1.LoadFailure{Name: f.Name, Error: wire.Line(f.Error)})
	}
	return all
}

func (b *base) collectReloadFailures(emit promutil.Emit) {
	byFile := map[string]string{"keys": b.keyStatus().GetReloadError()}
	if b.gatewayReporter != nil {
		r := b.gatewayReporter.Now()
		byFile["--auth-file"], byFile["--rules"] = r.GetTokens().GetError(), r.GetRules().GetError()
	}
	for _, f := range b.files.Failures() {
		byFile[f.Name] = f.Error
	}
	for file, failure := range byFile {
		if failure != "" {
			emit("ringmod_reload_failed",
				"Always 1, for each file that cannot be reloaded. The file label is its flag, NETRC, or keys for the member's keys and certificates.", 1, "file", file)
		}
	}
}
