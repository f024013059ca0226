// Package browser tests the web UI in Chromium, on clusters of real processes. Run it with
// 'make test-browser'. It is a separate module, so that ringmod does not depend on chromedp.
//
// The browser is the program in the variable CHROMIUM, or else chromium on PATH.
package browser

import (
	"os"
	"testing"

	"github.com/ringmod/ringmod/internal/testing/confighome"
	"github.com/ringmod/ringmod/test/harness"
)

func TestMain(m *testing.M) {
	// The harness builds ringmod in the working directory, which must be in the main module.
	if err := os.Chdir("../.."); err != nil {
		panic(err)
	}
	defer harness.RemoveBinary()
	defer confighome.Isolate()()
	m.Run()
}
