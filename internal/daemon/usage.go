package daemon

type nodeUsage struct{}

type gatewayUsage struct{}

func (n *NodeRole) openUsage() {}

func (g *gatewayRole) openUsage() {}
