//go:build !race

package licensescan_test

const raceEnabled = false
