package daemon

type nodeVulnDB struct{}

type gatewayVulnDB struct{}

func (n *NodeRole) openVulnDB() error { return nil }

func (g *gatewayRole) openVulnDB() {}
