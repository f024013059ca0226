//go:build unix

package main

import (
	"os/signal"
	"syscall"
)

// ignoreSIGTTIN makes a background process's terminal reads fail instead of suspending it.
func ignoreSIGTTIN() { signal.Ignore(syscall.SIGTTIN) }
