package bundle

import (
	"cmp"
	"context"
	"fmt"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/goenv"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/sumdb"
)

// connectGateway is like join, but for --gateway. The default checksum database is the go command's, if the gateway serves it.
func (w *Warmer) connectGateway(ctx context.Context) (_ objectGetter, stop func(), err error) {
	warn := func(format string, args ...any) { fmt.Fprintf(w.ErrOut, "ringmod: "+format+"\n", args...) }
	gateway, err := gatewayclient.Connect(ctx, w.Through, warn)
	if err != nil || w.Database != "" {
		return gateway, func() { gateway.Close() }, err
	}
	env, _ := goenv.Current(ctx)
	if w.spec, err = sumdb.ParseSpec(cmp.Or(env["GOSUMDB"], "sum.golang.org")); err != nil {
		return nil, nil, settings.Usagef("GOSUMDB, the default of --sumdb: %w", err)
	}
	if t, err := target.ForSumdb(w.spec.Name, "supported"); err == nil {
		if _, err := readSmall(ctx, gateway, t); cache.ReasonOf(err).Absent() {
			warn("the gateway does not serve the checksum database %s, so no proofs are included; see --sumdb", w.spec.Name)
			w.spec = sumdb.Spec{}
		}
	}
	return gateway, gateway.Close, nil
}
