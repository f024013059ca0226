//go:build race

package license_test

const raceEnabled = true
