//go:build race

package sim

// raced reports whether the race detector is on, which makes a seed ten times slower.
const raced = true
