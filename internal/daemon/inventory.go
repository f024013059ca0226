package daemon

type nodeInventory struct{}

func (n *NodeRole) openInventory() {}
