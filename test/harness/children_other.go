//go:build !linux

package harness

// children are tracked only on Linux.
type children struct{}

func childrenOf(int) children { return children{} }

func (children) kill() error { return nil }
