// Package winsvc runs a program as a service of Windows where the service manager has started it, and
// as it is everywhere else.
package winsvc

import (
	"context"
	"io"
)

// Program is a program but for its process. It ends in an orderly way when ctx does, and returns its exit status.
type Program func(ctx context.Context, stdout, stderr io.Writer) int
