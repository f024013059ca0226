package vulnfeed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/vulndb"
)

// maxReported is the number of malformed records that are logged for each source.
const maxReported = 20

func isRecordFile(name string) bool { return strings.EqualFold(path.Ext(name), ".json") }

// collector adds the files of one source to a database and reports the malformed ones.
type collector struct {
	builder *vulndb.Builder
	log     *slog.Logger
	buf     bytes.Buffer
	skipped int
	first   error // why the first record was skipped
}

func (r *refresh) newCollector(name string) *collector {
	return &collector{builder: vulndb.NewBuilder(r.previous, r.now), log: r.cfg.Logger.With("vulndb", name)}
}

// add reads one file. An error fails the whole source: an unreadable file may hold a valid record.
func (c *collector) add(ctx context.Context, name string, modified time.Time, open func() (io.ReadCloser, error)) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	name = textfmt.Line(name, 300)
	f, err := open()
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	defer f.Close()
	c.buf.Reset()
	if _, err := c.buf.ReadFrom(io.LimitReader(f, vulndb.MaxRecordSize+1)); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	switch err := c.builder.Add(c.buf.Bytes(), modified); {
	case errors.Is(err, vulndb.ErrTooLarge):
		return fmt.Errorf("%s: %w", name, err)
	case err != nil && !errors.Is(err, vulndb.ErrOtherEcosystem):
		if c.skipped++; c.skipped == 1 {
			c.first = fmt.Errorf("%s: %w", name, err)
		}
		if c.skipped <= maxReported {
			c.log.WarnContext(ctx, "skipped a malformed vulnerability record", "file", name, "err", err)
		}
	}
	return nil
}

func (c *collector) database(ctx context.Context, src vulndb.Source) (*vulndb.Database, error) {
	if c.skipped > maxReported {
		c.log.WarnContext(ctx, "skipped more malformed vulnerability records", "count", c.skipped-maxReported)
	}
	src.Skipped = c.skipped
	d, err := c.builder.Database(src)
	if err != nil && c.first != nil {
		err = fmt.Errorf("%w (%d malformed, such as %w)", err, c.skipped, c.first)
	}
	return d, err
}
