//go:build !linux

package reaper

// Run returns the result of program.
func Run(program func() int) int { return program() }
