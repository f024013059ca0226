package vulnfeed

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/vulndb"
)

const (
	modulePath   = "golang.org/x/vulndb"
	indexFile    = "index/db.json"
	maxIndexSize = 64 << 10
)

// readURL reads a database that follows https://go.dev/security/vuln/database.
func (r *refresh) readURL(ctx context.Context, src source) (*vulndb.Database, error) {
	data, etag, err := r.get(ctx, src, indexFile, maxIndexSize)
	if err != nil {
		return nil, err
	}
	modified, err := readIndex(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	// A gateway's ETag also changes with its extra directories, which the time does not cover.
	revision := modified.Format(time.RFC3339Nano) + " " + textfmt.Line(etag, 200)
	if r.unchanged(src, revision) {
		return r.old[0], nil
	}
	if err := r.checkModified(modified); err != nil {
		return nil, err
	}
	if data, _, err = r.get(ctx, src, "vulndb.zip", vulndb.MaxSize); err != nil {
		return nil, err
	}
	z, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return nil, fmt.Errorf("vulndb.zip: %w", err)
	}
	// A cache may serve a zip that is older than the index. Download it again next time.
	if t, err := readIndexFile(z); err == nil && t.Before(modified) {
		if err := r.checkModified(t); err != nil {
			return nil, err
		}
		modified, revision = t, ""
	}
	return r.readZip(ctx, z, "ID/", vulndb.Source{Name: src.name, Revision: revision, Modified: modified})
}

func (r *refresh) get(ctx context.Context, src source, file string, limit int64) (data []byte, etag string, err error) {
	defer func() {
		if e, ok := errors.AsType[*url.Error](err); ok {
			err = e.Err // the URL may contain credentials
		}
		if err != nil {
			err = fmt.Errorf("%s: %w", file, err)
		}
	}()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, src.url.JoinPath(file).String(), nil)
	if err != nil {
		return nil, "", err
	}
	resp, err := r.cfg.Client.Do(req)
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, "", fmt.Errorf("HTTP %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	if resp.ContentLength <= limit {
		if data, err = io.ReadAll(io.LimitReader(resp.Body, limit+1)); err != nil || int64(len(data)) <= limit {
			return data, resp.Header.Get("ETag"), err
		}
	}
	return nil, "", fmt.Errorf("%w: the file exceeds %s", vulndb.ErrTooLarge, textfmt.Size(uint64(limit)))
}

func readIndex(r io.Reader) (time.Time, error) {
	var index struct{ Modified time.Time }
	if json.NewDecoder(io.LimitReader(r, maxIndexSize)).Decode(&index) != nil || index.Modified.IsZero() {
		return time.Time{}, errors.New(indexFile + ` is not a JSON object with a "modified" time: check that the source is a Go vulnerability database`)
	}
	return index.Modified.UTC(), nil
}

func readIndexFile(fsys fs.FS) (time.Time, error) {
	f, err := fsys.Open(indexFile)
	if err != nil {
		return time.Time{}, err
	}
	defer func() { _ = f.Close() }()
	return readIndex(f)
}

// readModule reads the records in golang.org/x/vulndb. They have no modification times.
func (r *refresh) readModule(ctx context.Context, src source) (d *vulndb.Database, err error) {
	version, modified, err := r.cfg.Module.Latest(ctx, modulePath)
	if err != nil {
		return nil, err
	}
	if r.unchanged(src, version) {
		return r.old[0], nil
	}
	if err := r.checkModified(modified); err != nil {
		return nil, err
	}
	err = r.cfg.Module.Zip(ctx, modulePath, version, func(file io.ReaderAt, size int64) error {
		z, err := zip.NewReader(file, size)
		if err != nil {
			return err
		}
		d, err = r.readZip(ctx, z, modulePath+"@"+version+"/data/osv/", vulndb.Source{Name: src.name, Revision: version, Modified: modified})
		return err
	})
	return d, err
}

func (r *refresh) readZip(ctx context.Context, z *zip.Reader, prefix string, src vulndb.Source) (*vulndb.Database, error) {
	// archive/zip fails if a file is larger than declared, so the declared sizes can be trusted.
	var (
		files []*zip.File
		total uint64
	)
	for _, f := range z.File {
		if strings.HasPrefix(f.Name, prefix) && isRecordFile(f.Name) {
			files = append(files, f)
			total += min(f.UncompressedSize64, vulndb.MaxDecompressedSize+1)
		}
	}
	if len(files) > vulndb.MaxRecords || total > vulndb.MaxDecompressedSize {
		return nil, fmt.Errorf("%w: the zip has more than %d records or %s", vulndb.ErrTooLarge, vulndb.MaxRecords, textfmt.Size(vulndb.MaxDecompressedSize))
	}
	c := r.newCollector(src.Name)
	for _, f := range files {
		if err := c.add(ctx, strings.TrimPrefix(f.Name, prefix), src.Modified, f.Open); err != nil {
			return nil, err
		}
	}
	return c.database(ctx, src)
}
