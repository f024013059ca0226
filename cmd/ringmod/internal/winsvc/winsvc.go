// Package winsvc runs a program as a Windows service when the service manager starts it, and as an
// ordinary process otherwise.
package winsvc

import (
	"context"
	"io"
)

// Program is the body of a process. It shuts down gracefully when ctx is canceled, and returns the
// exit status.
type Program func(ctx context.Context, stdout, stderr io.Writer) int
