package bundle

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// connectGateway is like join, but for --gateway. The default checksum database is the go command's, if the gateway serves it.
func (w *Warmer) connectGateway(ctx context.Context) (_ objectGetter, stop func(), err error) {
	gateway, err := gatewayclient.Connect(ctx, w.Through, w.Warn)
	if err != nil || w.Database != "" {
		return gateway, func() { gateway.Close() }, err
	}
	env, _ := goenv.Current(ctx)
	if w.spec, err = sumdb.ParseSpec(cmp.Or(env["GOSUMDB"], "sum.golang.org")); err != nil {
		return nil, nil, settings.Usagef("GOSUMDB, the default of --sumdb: %w", err)
	}
	if t, err := target.ForSumdb(w.spec.Name, "supported"); err == nil {
		if _, err := readSmall(ctx, gateway, t); cacheapi.ReasonOf(err).Absent() {
			w.Warn("the gateway does not serve the checksum database %s, so no proofs are included; see --sumdb", w.spec.Name)
			w.spec = sumdb.Spec{}
		}
	}
	return gateway, gateway.Close, nil
}

// repeatQueries makes the requests with which the go command finds the module of each PATH@VERSION, so that an edge saves the responses.
func repeatQueries(ctx context.Context, gateway objectGetter, names []modname.Name, modules []module.Version) {
	for _, n := range names {
		for prefix := n.Path; prefix != path.Dir(prefix); prefix = path.Dir(prefix) {
			if list, err := target.ForModule(prefix, target.List); err == nil {
				_, _ = readSmall(ctx, gateway, list) // most prefixes are not modules
				_, _ = query(ctx, gateway, modname.Name{Path: prefix, Version: n.Version})
			}
			if slices.ContainsFunc(modules, func(m module.Version) bool { return m.Path == prefix }) {
				break // the go command ignores errors for shorter paths
			}
		}
	}
}

// checkStored returns an error if an edge has not kept all files that it served. It first requests the missing ones
// again, because the disk does not see a response from memory, and may have evicted that file as unused.
func (w *Warmer) checkStored(ctx context.Context, gateway *gatewayclient.Client, files []target.Target) error {
	missing, err := w.unstored(ctx, gateway, files)
	if len(missing) > 0 {
		work.Each(ctx, w.Parallel, missing, func(t target.Target) { _, _ = warm(ctx, gateway, t) })
		missing, err = w.unstored(ctx, gateway, files)
	}
	if len(missing) > 0 {
		return fmt.Errorf("the gateway's disk cache lacks %d of the %d files: check its size, its disk and its contact with the nodes "+
			"in 'ringmod status', and run this command again", len(missing), len(files))
	}
	return err
}

func (w *Warmer) unstored(ctx context.Context, gateway *gatewayclient.Client, files []target.Target) (missing []target.Target, err error) {
	stored, err := work.Map(ctx, w.Parallel, files, gateway.IsStored)
	if err != nil {
		return nil, fmt.Errorf("checking the gateway's disk cache: %w", err)
	}
	for i, t := range files {
		if !stored[i] {
			missing = append(missing, t)
		}
	}
	return missing, nil
}
