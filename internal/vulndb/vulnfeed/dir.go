package vulnfeed

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	gomodule "golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/vulndb"
)

// maxDirEntries limits the files of a directory, including the records of other ecosystems.
const maxDirEntries = 2_000_000

// readFile reads a zip or a directory. The time of a directory is that of index/db.json, or else of
// the module version in its path, or else of its newest record.
func (r *refresh) readFile(ctx context.Context, src source) (*vulndb.Database, error) {
	root, err := filepath.EvalSymlinks(sysfile.FromURL(src.url.Path))
	if err != nil {
		return nil, err
	}
	if info, err := os.Stat(root); err == nil && info.Mode().IsRegular() {
		f, err := sysfile.Open(root)
		if err != nil {
			return nil, err
		}
		defer func() { _ = f.Close() }()
		return r.readZip(ctx, src, f, info.Size(), vulndb.Source{})
	}
	w := &walker{collector: r.newCollector(src.name), root: root, now: r.now, visited: map[string]bool{root: true}}
	if err := w.dir(ctx, ""); err != nil {
		return nil, err
	}
	modified, err := readIndexFile(os.DirFS(root), "")
	if err != nil {
		modified, err = commitTime(root)
	}
	if err != nil {
		modified = r.inferModified(src, w.builder)
	}
	d, err := w.database(ctx, vulndb.Source{Name: src.name, Modified: modified})
	if err != nil {
		return nil, err
	}
	return d, r.checkModified(modified)
}

// commitTime returns the time of the copy of golang.org/x/vulndb that contains dir. Its records are
// undated, and the times of its files are those of the download.
func commitTime(dir string) (time.Time, error) {
	_, rest, _ := strings.Cut(filepath.ToSlash(dir), "/"+path.Base(modulePath)+"@")
	version, _, _ := strings.Cut(rest, "/")
	return gomodule.PseudoVersionTime(version)
}

// walker reads the record files in a directory tree. It skips hidden files and follows symbolic links,
// which Kubernetes uses for the files of a volume.
type walker struct {
	*collector
	root    string
	now     time.Time
	visited map[string]bool // the targets of links to directories
	entries int
}

func (w *walker) dir(ctx context.Context, dir string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	entries, err := os.ReadDir(filepath.Join(w.root, dir))
	if err != nil {
		return err
	}
	if w.entries += len(entries); w.entries > maxDirEntries {
		return fmt.Errorf("%w: the directory has more than %d files", vulndb.ErrTooLarge, maxDirEntries)
	}
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		if isHidden(e.Name()) {
			continue
		}
		if err := checkIndex(os.DirFS(w.root), name); err != nil {
			return err
		}
		if err := w.entry(ctx, name, e.Type()&fs.ModeSymlink != 0); err != nil {
			return err
		}
	}
	return nil
}

func (w *walker) entry(ctx context.Context, name string, isLink bool) error {
	file := filepath.Join(w.root, name)
	info, err := os.Stat(file)
	switch {
	case errors.Is(err, fs.ErrNotExist) && !isLink: // deleted since it was listed
		return nil
	case err != nil:
		return err
	case info.IsDir():
		if isLink {
			target, err := filepath.EvalSymlinks(file)
			if err != nil || w.visited[target] {
				return err
			}
			w.visited[target] = true
		}
		return w.dir(ctx, name)
	case !info.Mode().IsRegular() || kindOf(name) == ignoredFile:
		return nil
	}
	if plain, ok := strings.CutSuffix(file, ".gz"); ok {
		if _, err := os.Stat(plain); err == nil {
			return nil // a mirror has both forms
		}
	}
	modified := info.ModTime()
	if modified.After(w.now) {
		modified = w.now
	}
	if strings.EqualFold(path.Ext(name), ".zip") {
		if err := w.zip(ctx, name, info.Size(), modified); err != nil {
			return fmt.Errorf("%s: %w", textfmt.Line(name, 300), err)
		}
		return nil
	}
	return w.add(ctx, name, modified, func() (io.ReadCloser, error) { return sysfile.Open(file) })
}

// zip adds the records in a zip, unless that is a mirror's copy of the files beside it.
func (w *walker) zip(ctx context.Context, name string, size int64, modified time.Time) error {
	if dir, base := path.Split(name); base == "vulndb.zip" && hasJSONFile(os.DirFS(w.root), dir+modulesFile) {
		return nil
	}
	if size > vulndb.MaxSize {
		return errFileSize(vulndb.MaxSize)
	}
	f, err := sysfile.Open(filepath.Join(w.root, name))
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	z, err := zip.NewReader(f, size)
	if err != nil {
		return err
	}
	return w.addZip(ctx, z, "", modified)
}
