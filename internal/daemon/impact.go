package daemon

type nodeImpact struct{}

func (n *NodeRole) openImpact() {}
