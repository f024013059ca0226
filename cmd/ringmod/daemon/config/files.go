package config

import (
	"cmp"
	"math"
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
