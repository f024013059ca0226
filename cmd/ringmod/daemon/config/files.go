package config

import (
	"cmp"
	"math"
	"os"

	"github.com/ringmod/ringmod/internal/sys/sysmem"
)

const (
	lowFileLimit  = 4096 // a warning is logged if the open file limit is below this
	maxZipFiles   = 4096
	reservedFiles = 32 // descriptors set aside for listeners, the index, the log and connections to members
)

// ApplyFileLimit limits concurrency to fit the open file limit. Clients may use half of the
// descriptors, and each needs two: a connection and a file. A fill needs about five, including its
// upstream connection, and there may be as many idle connections as fills. Zips in memory get the
// remaining eighth.
func (o *Options) ApplyFileLimit() {
	limit := maxFiles()
	if limit == 0 {
		return
	}
	o.MaxClients = max(4, (limit-reservedFiles)/4)
	o.maxFills = max(2, (limit-reservedFiles)/16)
	o.MaxZipFiles = min(maxZipFiles, max(1, (limit-reservedFiles)/8))
}

// MaxFills returns the number of concurrent fills: enough for two busy hosts, if the open file limit allows that.
func (o *Options) MaxFills() int {
	return min(2*o.HighestHostRequests(), cmp.Or(o.maxFills, math.MaxInt))
}

// WideHostLimit returns the number of concurrent requests to one proxy that the open file limit and the memory allow.
func (o *Options) WideHostLimit() int {
	// HTTP/2 buffers up to 4 MiB of each response that no fill is reading yet, and the heap may grow to twice that.
	const requestMemory = 8 << 20
	byMemory := cmp.Or(sysmem.Total(os.DirFS("/"))/requestMemory, math.MaxInt16)
	return min(int(min(byMemory, math.MaxInt16)), cmp.Or(o.maxFills, math.MaxInt16))
}
