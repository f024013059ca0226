package bundle

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modfolder"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/upstream"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxKinds is how many files a version has at most.
const maxKinds = 3

// folderVersion is a version that is imported out of a folder.
type dirVersion struct {
	modfolder.Version

	dir   *modfolder.Dir
	files []target.Target // that are to be stored, each of no use without those before it
}

// kindsOf returns which files are stored of a version. A .info goes with a zip: lists must not name
// what cannot be had.
func kindsOf(v modfolder.Version) []target.Kind {
	if v.Zip == "" {
		return []target.Kind{target.Mod}
	}
	return []target.Kind{target.Mod, target.Zip, target.Info}
}

func newDirVersion(dir *modfolder.Dir, found modfolder.Version) (*dirVersion, error) {
	files, err := filesOf(found)
	return &dirVersion{Version: found, dir: dir, files: files}, err
}

func filesOf(v modfolder.Version) (files []target.Target, err error) {
	for _, kind := range kindsOf(v) {
		t, err := target.ForVersion(v.Module, kind)
		if err != nil {
			return nil, err
		}
		files = append(files, t)
	}
	return files, nil
}

// rename gives v the name that its zip has, where a disk or a program has lost the capitals of its folders. It
// reports whether that is another one.
func (v *dirVersion) restoreCase() bool {
	actual := v.Version
	actual.Module = v.dir.ZipModule(v.Version)
	files, err := filesOf(actual)
	if err != nil || actual.Module == v.Module || fold(actual.Module) != fold(v.Module) {
		return false
	}
	v.Version, v.files = actual, files
	return true
}

// fold returns what is left of a name without its capitals, and how they were escaped.
func fold(m module.Version) string {
	return strings.ToLower(strings.NewReplacer("!", "", "_", "").Replace(m.String()))
}

// placed adds to an error where the folder has a file, unless its name says it.
func (v *dirVersion) withPath(t target.Target, err error) error {
	name := map[target.Kind]string{target.Mod: v.Mod, target.Zip: v.Zip, target.Info: v.Info}[t.Kind]
	if err == nil || name == "" || name == t.String() {
		return err
	}
	return fmt.Errorf("%w (%s)", err, name)
}

// content is what is sent of a file.
type content struct {
	io.ReadCloser

	size      int64
	h1        string // that the folder has of it
	generated bool   // from other files
}

func contentOf(data []byte) *content {
	return &content{ReadCloser: io.NopCloser(bytes.NewReader(data)), size: int64(len(data))}
}

// open opens a file, or makes what the folder lacks from the others.
func (v *dirVersion) open(kind target.Kind) (*content, error) {
	switch kind {
	case target.Zip:
		c, err := v.read(v.Zip, kind)
		if err == nil && v.Hash != "" {
			hash, _ := v.dir.ReadFile(v.Hash, 1<<10) // one that was never written whole says nothing
			c.h1 = strings.TrimSpace(string(hash))
		}
		return c, err
	case target.Mod:
		return v.mod()
	default:
		return v.info()
	}
}

func (v *dirVersion) read(name string, kind target.Kind) (*content, error) {
	file, size, err := v.dir.Open(name)
	if err != nil {
		return nil, err
	}
	if size > upstream.Limit(kind) || size == 0 {
		_ = file.Close()
		if size == 0 {
			return nil, errors.New("the file is empty")
		}
		return nil, fmt.Errorf("the file is %d bytes, larger than the go command accepts", size)
	}
	return &content{ReadCloser: file, size: size}, nil
}

// info returns the .info of the folder, or the one that the version says by itself. When a version
// was made is told by pseudo-versions alone: files and zips only have the time of a download, or none.
func (v *dirVersion) info() (*content, error) {
	type info struct {
		Version string
		Time    *time.Time `json:",omitempty"`
	}
	var meta info
	if v.Info != "" {
		data, err := v.dir.ReadFile(v.Info, upstream.Limit(target.Info))
		if err == nil && json.Unmarshal(data, &meta) == nil && meta.Version == v.Module.Version {
			return contentOf(data), nil
		}
	}
	meta = info{Version: v.Module.Version}
	if commitTime, err := module.PseudoVersionTime(v.Module.Version); err == nil {
		meta.Time = &commitTime
	}
	data, err := json.Marshal(meta)
	c := contentOf(data)
	c.generated = true
	return c, err
}

// mod returns the go.mod of the folder, or the one in the zip, where the folder has none or an empty file.
func (v *dirVersion) mod() (*content, error) {
	if v.Mod == "" {
		return v.modInZip()
	}
	c, err := v.read(v.Mod, target.Mod)
	if err != nil && v.Zip != "" {
		return v.modInZip()
	}
	return c, err
}

// modInZip returns the go.mod in the zip, or where there is none the one that the go command takes
// in its place.
func (v *dirVersion) modInZip() (*content, error) {
	file, size, err := v.dir.Open(v.Zip)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	z, err := zip.NewReader(file, size)
	if err != nil {
		return nil, fmt.Errorf("the version has no go.mod file, and its zip cannot be read: %w", err)
	}
	in, err := z.Open(v.Module.String() + "/go.mod")
	if err != nil {
		return contentOf([]byte("module " + modfile.AutoQuote(v.Module.Path) + "\n")), nil
	}
	defer func() { _ = in.Close() }()
	limit := upstream.Limit(target.Mod)
	data, err := io.ReadAll(io.LimitReader(in, limit+1))
	if err == nil && int64(len(data)) > limit {
		err = errors.New("the go.mod in its zip is larger than the go command accepts")
	}
	return contentOf(data), err
}

// compare returns an error if the cluster holds a version with other content than the folder. What cannot be
// read here says nothing.
func (v *dirVersion) compare(kind target.Kind, cached *ringmodv1.Copy) error {
	if kind != target.Zip || cached.GetH1() == "" {
		return nil
	}
	file, size, err := v.dir.Open(v.Zip)
	if err != nil {
		return nil
	}
	defer func() { _ = file.Close() }()
	hash, _ := v.dir.ReadFile(v.Hash, 1<<10)
	if recorded := strings.TrimSpace(string(hash)); recorded == cached.GetH1() || recorded == "" && uint64(size) == cached.GetSize() {
		return nil
	}
	if local, err := dirhash.HashZip(file.Name(), dirhash.Hash1); err == nil && local != cached.GetH1() {
		return fmt.Errorf("already cached with different content, which is kept: the cluster has %s, the import has %s", cached.GetH1(), local)
	}
	return nil
}
