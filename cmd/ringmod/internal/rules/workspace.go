package rules

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/target"
)

var errNotProxied = errors.New("it is not in the module cache, and GONOPROXY keeps it from the gateway")

// addWorkspace adds the build list of a workspace to sources. It reads each go.mod from the module cache, or else from the gateway.
func (c *Checker) addWorkspace(ctx context.Context, sources *modlist.Sources) {
	currentEnv := sync.OnceValue(func() goenv.Settings {
		env, _ := goenv.Current(ctx)
		return env
	})
	var gateway *gatewayclient.Client
	connect := sync.OnceValue(func() (err error) {
		gateway, err = gatewayclient.Connect(ctx, c.Flags, func(string, ...any) {}) // askGateway prints the warnings
		return err
	})
	sources.AddDownloads(ctx, func(ctx context.Context, m module.Version) ([]byte, error) {
		t, err := target.ForVersion(m, target.Mod)
		if err != nil {
			return nil, err
		}
		env := currentEnv()
		if dir := env["GOMODCACHE"]; dir != "" {
			if data, err := os.ReadFile(filepath.Join(dir, "cache", "download", filepath.FromSlash(t.String()))); err == nil {
				return data, nil
			}
		}
		if privacy.Patterns(env["GONOPROXY"]).Match(m.Path) {
			return nil, errNotProxied
		}
		if err := connect(); err != nil {
			return nil, err
		}
		obj, err := gateway.Get(ctx, cacheapi.Request{Target: t})
		return cacheapi.ReadAtMost(obj, err, cacheapi.MaxText)
	})
	if gateway != nil {
		gateway.Close()
	}
}
