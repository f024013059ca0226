package vulnfeed

import (
	"archive/zip"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/vulndb"
)

var errStaleZip = errors.New("vulndb.zip is older than " + indexFile)

// readZip reads vulndb.zip, or any zip of OSV records. want has the revision and the time that the
// server stated, if any.
func (r *refresh) readZip(ctx context.Context, src source, file io.ReaderAt, size int64, want vulndb.Source) (*vulndb.Database, error) {
	if size > vulndb.MaxSize {
		return nil, errFileSize(vulndb.MaxSize)
	}
	z, err := zip.NewReader(file, size)
	if err != nil {
		return nil, fmt.Errorf("expected a directory or a zip of OSV records: %w", err)
	}
	want.Name = src.name
	var prefix string
	if root, ok := databaseRoot(z); ok {
		modified, err := readIndexFile(z, root)
		if err != nil {
			return nil, err
		}
		if modified.Before(want.Modified) {
			return nil, errStaleZip
		}
		prefix, want.Modified = root+"ID/", cmp.Or(want.Modified, modified)
	}
	c := r.newCollector(src.name)
	if err := c.addZip(ctx, z, prefix, cmp.Or(want.Modified, r.now)); err != nil {
		return nil, err
	}
	want.Modified = cmp.Or(want.Modified, r.inferModified(src, c.builder))
	d, err := c.database(ctx, want)
	if err != nil {
		return nil, err
	}
	return d, r.checkModified(want.Modified)
}

// databaseRoot returns the prefix of index/db.json, which may be in a top-level directory.
func databaseRoot(z *zip.Reader) (string, bool) {
	for _, f := range z.File {
		root, ok := strings.CutSuffix(strings.TrimSuffix(f.Name, ".gz"), indexFile)
		if ok && strings.IndexByte(root, '/') == len(root)-1 {
			return root, true
		}
	}
	return "", false
}

// addZip adds the records whose names have a prefix. Undated ones that are new get the time modified.
func (c *collector) addZip(ctx context.Context, z *zip.Reader, prefix string, modified time.Time) error {
	// archive/zip fails if a file is larger than declared, so the declared sizes can be trusted.
	var (
		files []*zip.File
		total uint64
	)
	names := map[string]bool{}
	for _, f := range z.File {
		if err := checkIndex(z, f.Name); err != nil {
			return err
		}
		if name, ok := strings.CutPrefix(f.Name, prefix); ok && !f.FileInfo().IsDir() && kindOf(name) != ignoredFile {
			files, names[f.Name] = append(files, f), true
			total += min(f.UncompressedSize64, vulndb.MaxDecompressedSize+1)
		}
	}
	files = slices.DeleteFunc(files, func(f *zip.File) bool {
		plain, compressed := strings.CutSuffix(f.Name, ".gz")
		return compressed && names[plain]
	})
	if len(files) > vulndb.MaxRecords || total > vulndb.MaxDecompressedSize {
		return fmt.Errorf("%w: the zip has more than %d records or %s", vulndb.ErrTooLarge, vulndb.MaxRecords, textfmt.Size(vulndb.MaxDecompressedSize))
	}
	for _, f := range files {
		if err := c.add(ctx, f.Name, modified, f.Open); err != nil {
			return err
		}
	}
	return nil
}
