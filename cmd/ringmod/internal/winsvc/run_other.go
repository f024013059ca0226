//go:build !windows

package winsvc

import (
	"context"
	"os"
)

// Run runs p and returns its exit status.
func Run(_ string, p Program) int { return p(context.Background(), os.Stdout, os.Stderr) }
