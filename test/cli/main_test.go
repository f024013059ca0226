// Package cli tests the command line of the real binary: startup, configuration errors, signals, and the
// dev, status and warm commands.
package cli

import (
	"testing"

	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestMain(m *testing.M) { systest.Main(m) }
