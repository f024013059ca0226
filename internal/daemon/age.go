package daemon

import "github.com/ringmod/ringmod/internal/policy"

type nodeAges struct{}

type gatewayAges struct{ client policy.Ages }

func (n *NodeRole) openAges() {}

func (g *gatewayRole) openAges() {}
