package node

// Following returns how many wait for the fill of name.
func (n *Node) Followers(name string) int {
	followers, _ := n.fills.Followers(name)
	return followers
}
