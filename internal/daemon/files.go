package daemon

import "github.com/ringmod/ringmod/node"

const (
	fewFiles = 4096 // below it the log tells the limit
	ownFiles = 32   // listeners, the index, the log, members
)

// FitFiles bounds what goes on at a time by how many files the process may have open. A
// client takes two, its connection and what it reads; all of them get a half. A fill takes
// about five, with the connection to an upstream, and as many connections may be idle.
func (o *Options) FitFiles() {
	most := maxFiles()
	o.fills = node.DefaultFills
	if most == 0 {
		return
	}
	o.clients = max(4, (most-ownFiles)/4)
	o.fills = min(o.fills, max(2, (most-ownFiles)/16))
	o.HostRequests = min(o.HostRequests, o.fills)
}
