package vulnfeed

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/vulndb"
)

const (
	// maxReported is the number of malformed records that are logged for each source.
	maxReported = 20
	// maxSourceSize limits the records of a source, including those of other ecosystems.
	maxSourceSize = 4 << 30
)

// readAll returns up to limit bytes. It recognizes gzip by the content, because HTTP may or may not
// have decoded a .gz file.
func readAll(r io.Reader, limit int64) ([]byte, error) {
	buffered := bufio.NewReaderSize(r, 16)
	r = buffered
	magic, err := buffered.Peek(2)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if string(magic) == "\x1f\x8b" {
		if r, err = gzip.NewReader(io.LimitReader(r, limit)); err != nil {
			return nil, err
		}
	}
	data, err := io.ReadAll(io.LimitReader(r, limit+1))
	if int64(len(data)) > limit {
		return nil, errFileSize(limit)
	}
	return data, err
}

func errFileSize(limit int64) error {
	return fmt.Errorf("%w: the file exceeds %s", vulndb.ErrTooLarge, textfmt.Size(uint64(limit)))
}

// collector adds the files of one source to a database and reports the malformed ones.
type collector struct {
	builder *vulndb.Builder
	log     *slog.Logger
	size    int64 // of the files, decompressed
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
	kind, name := kindOf(name), textfmt.Line(name, 300)
	if kind == archiveFile {
		c.skip(ctx, name, errFormat)
		return nil
	}
	f, err := open()
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	defer f.Close()
	data, err := readAll(f, vulndb.MaxRecordSize)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if c.size += int64(len(data)); c.size > maxSourceSize {
		return fmt.Errorf("%w: the source exceeds %s", vulndb.ErrTooLarge, textfmt.Size(maxSourceSize))
	}
	if kind == textFile {
		if containsRecord(data) {
			c.skip(ctx, name, errFormat)
		}
		return nil
	}
	switch err := c.builder.Add(data, modified); {
	case errors.Is(err, vulndb.ErrTooLarge):
		return fmt.Errorf("%s: %w", name, err)
	case err != nil && !errors.Is(err, vulndb.ErrOtherEcosystem) && !isOtherJSON(name, data):
		c.skip(ctx, name, err)
	}
	return nil
}

func (c *collector) skip(ctx context.Context, name string, err error) {
	if c.skipped++; c.skipped == 1 {
		c.first = fmt.Errorf("%s: %w", name, err)
	}
	if c.skipped <= maxReported {
		c.log.WarnContext(ctx, "skipped a malformed vulnerability record", "file", name, "err", err)
	}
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
