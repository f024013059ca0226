//go:build race

package sim

// raced reports whether the race detector is on, which makes the simulation ten times slower.
const raced = true
