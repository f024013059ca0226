package gate

import (
	"time"

	"github.com/ringmod/ringmod/internal/work/queuing"
)

const (
	// maxCountedClients limits a demand while the queue never empties.
	maxCountedClients = 4096
	// idleAfter is longer than the pauses within one go command.
	idleAfter = 10 * time.Second
	// lightDivisor is how many times more jobs than a light client the average client has requested.
	lightDivisor = 4
)

// demand counts the jobs that each client has recently requested. The zero value is ready to use.
type demand struct {
	clients map[queuing.Client]clientDemand
	total   int
	scanned time.Time // by forgetIdle
}

type clientDemand struct {
	jobs int
	last time.Time
}

func (d *demand) add(client queuing.Client, now time.Time) {
	if d.clients == nil || len(d.clients) >= maxCountedClients {
		*d = demand{clients: map[queuing.Client]clientDemand{}}
	}
	d.clients[client] = clientDemand{d.of(client) + 1, now}
	d.total++
}

func (d *demand) of(client queuing.Client) int { return d.clients[client].jobs }

func (d *demand) isLight(client queuing.Client) bool {
	return lightDivisor*d.of(client)*len(d.clients) <= d.total
}

// forgetIdle forgets the clients that have requested nothing for idleAfter. It looks for them at most once a second.
func (d *demand) forgetIdle(now time.Time) {
	if now.Sub(d.scanned) < time.Second {
		return
	}
	d.scanned = now
	for client, c := range d.clients {
		if now.Sub(c.last) >= idleAfter {
			d.total -= c.jobs
			delete(d.clients, client)
		}
	}
}

func (d *demand) clear() {
	clear(d.clients)
	d.total = 0
}
