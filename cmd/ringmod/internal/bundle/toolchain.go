package bundle

import (
	"context"
	"fmt"
	"regexp"
	"runtime"
	"slices"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/target"
)

// noPlatform is the value of --platform that omits toolchains.
const noPlatform = "none"

var platformSyntax = regexp.MustCompile(`^[a-z0-9]+/[a-z0-9]+$`)

func checkPlatforms(platforms []string) error {
	if slices.Equal(platforms, []string{noPlatform}) {
		return nil
	}
	for _, platform := range platforms {
		if !platformSyntax.MatchString(platform) {
			return settings.Usagef("--platform %q: must be GOOS/GOARCH, such as linux/amd64, or only %q to omit toolchains", platform, noPlatform)
		}
	}
	return nil
}

// addToolchains adds the required toolchains for each platform (by default, this machine's), and
// warns about missing ones. A temporary error is fatal only if platforms were given explicitly.
func addToolchains(ctx context.Context, nodes objectGetter, todo *modlist.List, platforms []string) error {
	if slices.Contains(platforms, noPlatform) {
		return nil
	}
	requested := len(platforms) > 0
	if !requested {
		platforms = []string{runtime.GOOS + "/" + runtime.GOARCH}
	}
	for _, toolchain := range todo.Toolchains() {
		if !toolchain.Downloadable() {
			todo.Notef("no toolchain is included for %s: %s predates downloadable toolchains, and any later Go release will do", toolchain.RequiredBy, toolchain.Name)
			continue
		}
		for _, platform := range platforms {
			m := toolchain.Module(platform)
			_, err := readVersion(ctx, nodes, m, target.Info)
			switch {
			case err == nil:
				todo.Want(m, true)
			case requested && cacheapi.IsOutage(err):
				return fmt.Errorf("toolchain %s for %s: %w; try again, or omit toolchains with --platform %s", toolchain.Name, platform, err, noPlatform)
			default:
				todo.Notef("toolchain %s for %s, required by %s, is not included: %v", toolchain.Name, platform, toolchain.RequiredBy, err)
			}
		}
	}
	return nil
}
