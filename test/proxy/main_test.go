// Package proxy tests what clients see: the GOPROXY protocol with the real go command, checksum
// verification, access control, private modules, publishing, webhooks, readahead and upstream
// failures.
//
// Tests named TestReal* and BenchmarkWebUI use the upstream in 'go env GOPROXY'. The others contact
// no external host.
package proxy

import (
	"testing"

	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestMain(m *testing.M) { systest.Main(m) }
