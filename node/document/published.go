package document

import (
	"context"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/writeonce"
)

// publishedVersion returns the latest archived version if 'ringmod publish' added it, or else "".
func (d *Documents) publishedVersion(ctx context.Context, modulePath string) string {
	latest, err := target.ForModule(modulePath, target.Latest)
	if err != nil || d.Routes.Archive == nil {
		return ""
	}
	if info := d.Routes.Archive.Text(ctx, latest, d.Jobs.Orders.Latest(modulePath).Given); writeonce.IsPublished(info) {
		return target.VersionOf(info)
	}
	return ""
}

// isPublished reports whether t is the list or @latest of a module added by 'ringmod publish'.
func (d *Documents) isPublished(ctx context.Context, t target.Target) bool {
	return t.Kind != target.Query && d.publishedVersion(ctx, t.Path) != ""
}
