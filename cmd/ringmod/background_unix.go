//go:build unix

package main

import (
	"os/signal"
	"syscall"
)

// ignoreSIGTTIN makes terminal reads fail in a background process (ringmod dev &). By default, such
// a read suspends the process.
func ignoreSIGTTIN() { signal.Ignore(syscall.SIGTTIN) }
