//go:build !linux

package fill

import "os"

// memoryFile returns a temporary file, because this platform has no named files in memory.
func memoryFile() (f *os.File, remove func(), err error) { return temporaryFile() }
