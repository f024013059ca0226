package node

// Followers returns the number of requests that wait for or stream from the named object's fill.
func (n *Node) Followers(name string) int {
	followers, _ := n.fills.Followers(name)
	return followers
}
