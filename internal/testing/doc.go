// Package testing groups the helpers that the tests of several packages share. A fake of a single package
// belongs below that package, as upstreamtest does.
package testing
