package systest

import (
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
)

const sampleModules = `
-- example.com/m@v1.0.0/m.go --
package m
-- example.com/m@v1.1.0/m.go --
package m
-- example.com/m@v1.2.0/go.mod --
module example.com/m

retract v1.1.0 // it deletes files
-- example.com/m@v1.2.0/sub/pkg/pkg.go --
package pkg

const Word = "found"
-- example.com/m@v1.3.0-rc.1/m.go --
package m
-- example.com/m@v1.2.1-0.20240102030405-0123456789ab/m.go --
package m
-- example.com/old@v2.0.0+incompatible/old.go --
package old
-- example.com/!not/!big@v1.0.0/x.go --
package x
-- example.com/top@v1.0.0/go.mod --
module example.com/top

require (
	example.com/m v1.2.0
	example.com/old v2.0.0+incompatible
)
-- example.com/top@v1.0.0/top.go --
package top

import (
	_ "example.com/m/sub/pkg"
	_ "example.com/old"
)
`

// SamplePseudoVersion is the version of branch main of example.com/m in [NewSampleUpstream].
const SamplePseudoVersion = "v1.2.1-0.20240102030405-0123456789ab"

// NewSampleUpstream starts an upstream whose modules cover retractions, prereleases, pseudo-versions,
// +incompatible versions, uppercase paths and dependencies.
func NewSampleUpstream(t *testing.T) *upstreamtest.Server {
	t.Helper()
	mods, err := upstreamtest.ParseModules([]byte(strings.ReplaceAll(sampleModules, "!not/!big", "Not/Big")))
	if err != nil {
		t.Fatal(err)
	}
	fake := upstreamtest.New(t, mods...)
	fake.Query("example.com/m", "main", SamplePseudoVersion)
	fake.Query("example.com/m", "0123456789ab", SamplePseudoVersion)
	return fake
}

// NewGo returns a go command that has an empty module cache and trusts only the fake upstream's
// checksum database. HTTP_PROXY and HTTPS_PROXY point to a closed port, so the command can reach
// only loopback addresses and those in NO_PROXY.
func NewGo(t *testing.T, fake *upstreamtest.Server, goproxy string, env ...string) *harness.Go {
	t.Helper()
	return newGo(t, fake.SumdbKey(), goproxy, env...)
}

func newGo(t *testing.T, sumdbKey, goproxy string, env ...string) *harness.Go {
	t.Helper()
	g := harness.NewGo(t, append([]string{
		"GOPROXY=" + goproxy, "GOSUMDB=" + sumdbKey, "GOVCS=*:off",
		"HTTP_PROXY=http://127.0.0.1:1", "HTTPS_PROXY=http://127.0.0.1:1", // the go command bypasses proxies for loopback addresses
	}, env...)...)
	g.Write("go.mod", "module example.com/work\n\ngo 1.24\n")
	return g
}

// FourVersions returns v1.0.0 through v1.3.0 of example.com/m.
func FourVersions() []upstreamtest.Module {
	var all []upstreamtest.Module
	for _, version := range []string{"v1.0.0", "v1.1.0", "v1.2.0", "v1.3.0"} {
		all = append(all, upstreamtest.Module{Path: "example.com/m", Version: version, Files: map[string]string{"m.go": "package m // " + version + "\n"}})
	}
	return all
}
