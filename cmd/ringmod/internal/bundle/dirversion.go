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

// maxKinds is the maximum number of files per version: .mod, .zip and .info.
const maxKinds = 3

type dirVersion struct {
	modfolder.Version

	dir   modfolder.Source
	files []target.Target // files to upload, in order; each is useless without the earlier ones
}

// kindsOf returns the kinds of file to import for v. The .info is imported only with a zip, so that
// version lists do not include versions that cannot be downloaded.
func kindsOf(v modfolder.Version) []target.Kind {
	if v.Zip == "" {
		return []target.Kind{target.Mod}
	}
	return []target.Kind{target.Mod, target.Zip, target.Info}
}

func newDirVersion(dir modfolder.Source, found modfolder.Version) (*dirVersion, error) {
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

// restoreCase takes v's module path and version from its zip if they differ only in case or
// escaping, which some file systems and tools alter. It reports whether v changed.
func (v *dirVersion) restoreCase() bool {
	dir, ok := v.dir.(*modfolder.Dir)
	if !ok { // a bucket preserves case, and the check would cost a request for each version
		return false
	}
	actual := v.Version
	actual.Module = dir.ZipModule(v.Version)
	files, err := filesOf(actual)
	if err != nil || actual.Module == v.Module || fold(actual.Module) != fold(v.Module) {
		return false
	}
	v.Version, v.files = actual, files
	return true
}

func fold(m module.Version) string {
	return strings.ToLower(strings.NewReplacer("!", "", "_", "").Replace(m.String()))
}

// withPath adds the local path of t's file to err, unless that path is empty or equals t.
func (v *dirVersion) withPath(t target.Target, err error) error {
	name := map[target.Kind]string{target.Mod: v.Mod, target.Zip: v.Zip, target.Info: v.Info}[t.Kind]
	if err == nil || name == "" || name == t.String() {
		return err
	}
	return fmt.Errorf("%w (%s)", err, name)
}

type content struct {
	io.ReadCloser

	size      int64
	h1        string // hash from the zip's .ziphash file, if any
	generated bool   // derived from other files; the node prefers upstream's copy
}

func contentOf(data []byte) *content {
	return &content{ReadCloser: io.NopCloser(bytes.NewReader(data)), size: int64(len(data))}
}

// open returns v's file of the given kind. It generates a missing .mod or .info.
func (v *dirVersion) open(kind target.Kind) (*content, error) {
	switch kind {
	case target.Zip:
		c, err := v.read(v.Zip, kind)
		if err == nil {
			if c.h1, err = v.recordedHash(); err != nil {
				_ = c.Close()
			}
		}
		return c, err
	case target.Mod:
		return v.mod()
	default:
		return v.info()
	}
}

// recordedHash returns the content of the .ziphash file, or "" if it is missing or invalid.
func (v *dirVersion) recordedHash() (string, error) {
	if v.Hash == "" {
		return "", nil
	}
	hash, err := modfolder.ReadFile(v.dir, v.Hash, 1<<10)
	if isUnavailable(err) {
		return "", err
	}
	return strings.TrimSpace(string(hash)), nil
}

// isUnavailable reports whether err leaves open whether the file is intact. Such a file must not be
// replaced with a generated one or with upstream's, whose content may differ.
func isUnavailable(err error) bool { return errors.Is(err, modfolder.ErrUnavailable) }

func (v *dirVersion) read(name string, kind target.Kind) (*content, error) {
	file, size, err := v.dir.Stream(name)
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

// info returns the .info file if it is valid, or else generates one. A generated file has a time
// only for a pseudo-version, because file and zip timestamps do not show a version's age.
func (v *dirVersion) info() (*content, error) {
	type info struct {
		Version string
		Time    *time.Time `json:",omitempty"`
	}
	var meta info
	if v.Info != "" {
		data, err := modfolder.ReadFile(v.dir, v.Info, upstream.Limit(target.Info))
		if isUnavailable(err) {
			return nil, err
		}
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

func (v *dirVersion) mod() (*content, error) {
	if v.Mod == "" {
		return v.modInZip()
	}
	c, err := v.read(v.Mod, target.Mod)
	if err != nil && !isUnavailable(err) && v.Zip != "" {
		return v.modInZip()
	}
	return c, err
}

// modInZip returns the go.mod in the zip, or synthesizes one as the go command does.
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

// compare returns an error if v's zip differs from the node's copy. It ignores broken zips. It
// skips hashing if the .ziphash matches or, without a .ziphash, if the size matches.
func (v *dirVersion) compare(kind target.Kind, cached *ringmodv1.Copy) error {
	if kind != target.Zip || cached.GetH1() == "" {
		return nil
	}
	recorded, _ := v.recordedHash()
	matches := func(size int64) bool {
		return recorded == cached.GetH1() || recorded == "" && uint64(size) == cached.GetSize()
	}
	if matches(v.ZipSize) {
		return nil
	}
	file, size, err := v.dir.Open(v.Zip)
	if isUnavailable(err) {
		return err
	} else if err != nil {
		return nil // the cluster has the version, so a broken copy does not matter
	}
	defer func() { _ = file.Close() }()
	if matches(size) {
		return nil
	}
	if local, err := dirhash.HashZip(file.Name(), dirhash.Hash1); err == nil && local != cached.GetH1() {
		return fmt.Errorf("already cached with different content, which is kept: the cluster has %s, the import has %s", cached.GetH1(), local)
	}
	return nil
}
