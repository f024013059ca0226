package daemon

import (
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/catalog/usage"
)

type nodeUsage struct {
	store *usage.Store
}

type gatewayUsage struct{}

func (n *NodeRole) openUsage() {
	n.usage.store = usage.NewStore(n.disk.Tables(), n.Purges.CheckVersion)
}

func (g *gatewayRole) openUsage() {}

// downloaded is the value of gateway.Config.Downloaded.
func (g *gatewayRole) downloaded(module.Version, string, time.Time) {}
