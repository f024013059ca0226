// Package winsvc runs a program as a Windows service when the service manager starts it, and as an
// ordinary process otherwise.
package winsvc

import (
	"context"
	"io"
)

// Program is a program but for its process. It ends in an orderly way when ctx does, and returns its exit status.
type Program func(ctx context.Context, stdout, stderr io.Writer) int
