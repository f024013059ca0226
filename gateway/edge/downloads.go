package edge

import (
	"bytes"
	"context"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/work"
)

// The row downloadsKey of stateTable is a result of Downloads.Unsent.
const downloadsKey = "downloads"

// Downloads has the download records that no node has accepted. *usage.Recorder implements it.
type Downloads interface {
	Unsent() []byte
	Resend(unsent []byte)
}

// keepDownloads restores the records that the last process could not send, and saves this one's until ctx ends.
func (c *Cache) keepDownloads(ctx context.Context, tables table.DB) {
	var saved []byte
	if rows, err := tables.Get(stateTable, downloadsKey); err == nil {
		saved = rows[0]
		c.cfg.Downloads.Resend(saved)
	}
	for stopping := false; !stopping; {
		stopping = work.Sleep(ctx, retryDelay) != nil
		if now := c.cfg.Downloads.Unsent(); !bytes.Equal(now, saved) && tables.Apply(table.Put(stateTable, downloadsKey, now)) == nil {
			saved = now
		}
	}
}
