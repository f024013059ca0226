//go:build unix

package main

import (
	"os/signal"
	"syscall"
)

// readInBackground has reads of a terminal fail for a process in the background (ringmod dev &),
// which the system would stop otherwise.
func ignoreSIGTTIN() { signal.Ignore(syscall.SIGTTIN) }
