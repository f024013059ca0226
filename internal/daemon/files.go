package daemon

import "github.com/ringmod/ringmod/node"

const (
	lowFileLimit  = 4096 // below it the log tells the limit
	reservedFiles = 32   // listeners, the index, the log, members
)

// FitFiles bounds what goes on at a time by how many files the process may have open. A
// client takes two, its connection and what it reads; all of them get a half. A fill takes
// about five, with the connection to an upstream, and as many connections may be idle.
func (o *Options) ApplyFileLimit() {
	limit := maxFiles()
	o.fills = node.DefaultFills
	if limit == 0 {
		return
	}
	o.clients = max(4, (limit-reservedFiles)/4)
	o.fills = min(o.fills, max(2, (limit-reservedFiles)/16))
	o.HostRequests = min(o.HostRequests, o.fills)
}
