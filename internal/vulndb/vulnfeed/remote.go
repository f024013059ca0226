package vulnfeed

import (
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/vulndb"
)

const modulePath = "golang.org/x/vulndb"

// readServer reads a database that follows https://go.dev/security/vuln/database.
func (r *refresh) readServer(ctx context.Context, src source) (*vulndb.Database, error) {
	index, err := r.getJSON(ctx, src, indexFile, "", maxIndexSize)
	if err != nil {
		return nil, err
	}
	modified, err := parseIndex(index.data)
	if err != nil {
		return nil, err
	}
	// A gateway's ETag also changes with its extra directories, which the time does not cover.
	revision := modified.Format(time.RFC3339Nano) + " " + index.etag
	if revision == r.revision(src) {
		return r.old, nil
	}
	if err := r.checkModified(modified); err != nil {
		return nil, err
	}
	file, err := r.get(ctx, src.url.JoinPath("vulndb.zip"), "", vulndb.MaxSize)
	// Some servers respond to an unknown path with a web page.
	if isMissing(err) || err == nil && !bytes.HasPrefix(file.data, []byte("PK")) {
		return r.readMirror(ctx, src, modified)
	}
	if err != nil {
		return nil, fmt.Errorf("vulndb.zip: %w", err)
	}
	d, err := r.readZip(ctx, src, bytes.NewReader(file.data), int64(len(file.data)), vulndb.Source{Revision: revision, Modified: modified})
	if errors.Is(err, errStaleZip) {
		if d, err = r.readMirror(ctx, src, modified); err != nil {
			err = fmt.Errorf("%w, and the other files cannot be read: %w", errStaleZip, err)
		}
	}
	return d, err
}

// readZipURL reads a zip, unless the server reports that it has not changed.
func (r *refresh) readZipURL(ctx context.Context, src source) (*vulndb.Database, error) {
	file, err := r.get(ctx, src.url, r.revision(src), vulndb.MaxSize)
	if errors.Is(err, statusError(http.StatusNotModified)) && r.revision(src) != "" {
		return r.old, nil
	}
	if err != nil {
		return nil, err
	}
	return r.readZip(ctx, src, bytes.NewReader(file.data), int64(len(file.data)), vulndb.Source{Revision: cmp.Or(file.etag, file.lastModified)})
}

// download is the response to a successful request.
type download struct {
	data               []byte
	etag, lastModified string
	suffix             string // ".gz" if getJSON found the compressed file
}

// statusError is an unexpected HTTP status.
type statusError int

func (e statusError) Error() string {
	return fmt.Sprintf("HTTP %d %s", int(e), http.StatusText(int(e)))
}

// isMissing reports whether the server may lack a file. S3 then returns 403 to a client that cannot list the bucket.
func isMissing(err error) bool {
	code, _ := errors.AsType[statusError](err)
	return code == http.StatusNotFound || code == http.StatusGone || code == http.StatusForbidden
}

// getJSON downloads name or name.gz, starting with the one that has suffix.
func (r *refresh) getJSON(ctx context.Context, src source, name, suffix string, limit int64) (download, error) {
	file, err := r.get(ctx, src.url.JoinPath(name+suffix), "", limit)
	if isMissing(err) {
		suffix = strings.TrimPrefix(".gz", suffix) // the other one
		file, err = r.get(ctx, src.url.JoinPath(name+suffix), "", limit)
	}
	if err != nil {
		return download{}, fmt.Errorf("%s: %w", name, err)
	}
	file.suffix = suffix
	return file, nil
}

// get downloads a file. validator, if set, is the ETag or else the Last-Modified time of an earlier download.
func (r *refresh) get(ctx context.Context, u *url.URL, validator string, limit int64) (download, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return download{}, withoutURL(err)
	}
	if _, err := http.ParseTime(validator); err == nil {
		req.Header.Set("If-Modified-Since", validator)
	} else if validator != "" {
		req.Header.Set("If-None-Match", validator)
	}
	resp, err := r.cfg.Client.Do(req)
	if err != nil {
		return download{}, withoutURL(err)
	}
	defer resp.Body.Close()
	switch {
	case resp.StatusCode != http.StatusOK:
		return download{}, statusError(resp.StatusCode)
	case resp.ContentLength > limit:
		return download{}, errFileSize(limit)
	}
	data, err := readAll(resp.Body, limit)
	return download{data: data, etag: textfmt.Line(resp.Header.Get("ETag"), 200), lastModified: textfmt.Line(resp.Header.Get("Last-Modified"), 200)}, err
}

// withoutURL removes the URL, which may contain credentials, from an error.
func withoutURL(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		return e.Err
	}
	return err
}

// readModule reads the records in golang.org/x/vulndb. They have no modification times.
func (r *refresh) readModule(ctx context.Context, src source) (*vulndb.Database, error) {
	version, modified, err := r.cfg.Module.Latest(ctx, modulePath)
	if err != nil {
		return nil, err
	}
	if version == r.revision(src) {
		return r.old, nil
	}
	if err := r.checkModified(modified); err != nil {
		return nil, err
	}
	c := r.newCollector(src.name)
	err = r.cfg.Module.Zip(ctx, modulePath, version, func(file io.ReaderAt, size int64) error {
		z, err := zip.NewReader(file, size)
		if err != nil {
			return err
		}
		return c.addZip(ctx, z, modulePath+"@"+version+"/data/osv/", modified)
	})
	if err != nil {
		return nil, err
	}
	return c.database(ctx, vulndb.Source{Name: src.name, Revision: version, Modified: modified})
}
