package bundle

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/vulndb"
	"github.com/ringmod/ringmod/internal/vulndb/vulnsync"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// vulnDBEntry names the tar entry of the vulnerability database. It comes last, so an older release
// imports the bundle's modules first, and then fails with an error that shows this name.
const vulnDBEntry = "vulndb/requires-ringmod-with-vulndb-support"

// vulnDBTimeout is long because the cluster may first have to download the database itself.
const vulnDBTimeout = 15 * time.Minute

func downloadVulnDB(ctx context.Context, c *admincmd.Client) (*vulndb.Snapshot, error) {
	conn, err := c.Dial()
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(ctx, vulnDBTimeout)
	defer cancel()
	s, err := vulnsync.Download(ctx, conn)
	if err != nil {
		return nil, fmt.Errorf("--with-vulndb: %w", explainVulnDB(conn, err))
	}
	return s, nil
}

func explainVulnDB(conn *admincmd.Conn, err error) error {
	switch s := status.Convert(err); s.Code() {
	case codes.FailedPrecondition, codes.InvalidArgument:
		return errors.New(admincmd.Sanitize(s.Message()))
	case codes.Unknown:
		return err
	default:
		return conn.Explain(err)
	}
}

func (b *bundler) vulnDB(s *vulndb.Snapshot) error {
	data := s.Bytes()
	if err := b.writeHeader(vulnDBEntry, int64(len(data)), s.Meta().Checked.Truncate(time.Second), nil); err != nil {
		return err
	}
	_, err := b.tar.Write(data)
	return err
}

// readVulnDB reads a bundle's vulnerability database into i.vulns if it is the newest so far.
func (i *importer) readVulnDB(h *tar.Header, content io.Reader) error {
	if h.Size > vulndb.MaxSize {
		return vulndb.ErrTooLarge
	}
	data := make([]byte, h.Size)
	if _, err := io.ReadFull(content, data); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errBundleTruncated
	} else if err != nil {
		return err
	}
	s, err := vulndb.Decode(data)
	if err != nil {
		return fmt.Errorf("%w; copy the bundle again and retry", err)
	}
	if s.Newer(i.vulns) {
		i.vulns = s
	}
	return nil
}

func (i *importer) uploadVulnDB(ctx context.Context, conn *admincmd.Conn) error {
	if i.vulns == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, vulnDBTimeout)
	defer cancel()
	resp, err := vulnsync.Upload(ctx, conn, i.vulns)
	switch {
	case err != nil:
		err = explainVulnDB(conn, err)
		if i.report.json {
			i.report.printResult("vulndb", "failed", 0, err)
		}
		return fmt.Errorf("cannot import the vulnerability database: %w", err)
	case resp.GetStored():
		i.report.vulnDB(i.report.verb, len(i.vulns.Bytes()), resp.GetInfo())
	default:
		i.report.vulnDB("held", len(i.vulns.Bytes()), resp.GetInfo())
	}
	return nil
}

func (r *reporter) vulnDB(result string, size int, info *ringmodv1.VulnDBInfo) {
	if r.json {
		r.printResult("vulndb", result, int64(size), nil)
		return
	}
	if result == "held" {
		result = "not replaced, the node has the same or a newer one"
	}
	fmt.Fprintf(r.out, "Vulnerability database %s: from %s, last changed %s.\n", result,
		admincmd.Sanitize(strings.Join(info.GetSources(), ", ")), info.GetModified().AsTime().Format("2006-01-02 15:04 MST"))
}
