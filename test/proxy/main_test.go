// Package proxy tests what clients see: the GOPROXY protocol with the real go command, checksum
// verification, access control, private modules, publishing, webhooks, readahead and upstream failures.
//
// Tests named TestReal* use the upstream in 'go env GOPROXY'. All others stay on loopback.
package proxy

import (
	"testing"

	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestMain(m *testing.M) { systest.Main(m) }
