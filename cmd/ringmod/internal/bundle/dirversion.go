package bundle

import (
	"bytes"
	"cmp"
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
	"github.com/ringmod/ringmod/internal/modules/modhash"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxKinds is the maximum number of files per version: .mod, .zip and .info.
const maxKinds = 3

type dirVersion struct {
	modfolder.Version

	dir      modfolder.Source
	files    []target.Target               // files to upload, in order; each is useless without the earlier ones
	holdings map[string]*ringmodv1.Holding // the node's, by target

	// The results of openZip.
	zipFile modfolder.File
	zipSize int64
	zipErr  error

	zipStream io.Closer // in place of zipFile, if there is no room for temporary files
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
	io.Reader

	size      int64
	h1        string // the hash that the version's other files require, if any
	generated bool   // derived from other files; the node prefers upstream's copy
	present   bool   // the node has the file, so the content is omitted
}

func contentOf(data []byte) *content {
	return &content{Reader: bytes.NewReader(data), size: int64(len(data))}
}

// open returns v's file of the given kind. It generates a missing .mod or .info.
func (v *dirVersion) open(kind target.Kind) (*content, error) {
	switch kind {
	case target.Zip:
		c, err := v.zip()
		if err == nil {
			c.h1, err = v.recordedHash()
		}
		return c, err
	case target.Mod:
		return v.checkedMod()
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

// openZip opens the zip once. A bucket's is copied to a temporary file.
func (v *dirVersion) openZip() error {
	if v.zipFile == nil && v.zipErr == nil {
		file, size, err := v.dir.Open(v.Zip)
		v.zipErr = err
		if err == nil {
			v.zipFile, v.zipSize, v.zipErr = file, size, checkSize(size, target.Zip)
		}
	}
	return v.zipErr
}

func (v *dirVersion) zip() (*content, error) {
	if err := v.openZip(); !errors.Is(err, modfolder.ErrNoTemp) {
		return &content{Reader: io.NewSectionReader(v.zipFile, 0, v.zipSize), size: v.zipSize}, err
	}
	body, size, err := v.dir.Stream(v.Zip)
	if err != nil {
		return nil, err
	}
	v.zipStream = body
	return &content{Reader: body, size: size}, checkSize(size, target.Zip)
}

func (v *dirVersion) close() {
	if v.zipStream != nil {
		_ = v.zipStream.Close()
	}
	if v.zipFile != nil {
		_ = v.zipFile.Close()
	}
}

func checkSize(size int64, kind target.Kind) error {
	switch {
	case size == 0:
		return errors.New("the file is empty")
	case size > upstream.Limit(kind):
		return fmt.Errorf("the file is %d bytes, larger than the go command accepts", size)
	}
	return nil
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

// mod returns the .mod file, or else the go.mod in the zip, or else one that is synthesized as the go command does.
func (v *dirVersion) mod() ([]byte, error) {
	if v.Mod != "" {
		data, err := modfolder.ReadFile(v.dir, v.Mod, upstream.Limit(target.Mod))
		if err = cmp.Or(err, checkSize(int64(len(data)), target.Mod)); err == nil || isUnavailable(err) || v.Zip == "" {
			return data, err
		}
	}
	data, err := v.modInZip()
	if err != nil {
		return nil, fmt.Errorf("the version has no go.mod file, and its zip cannot be read: %w", err)
	}
	if data == nil {
		data = []byte("module " + modfile.AutoQuote(v.Module.Path) + "\n")
	}
	return data, nil
}

func (v *dirVersion) modInZip() ([]byte, error) {
	if err := v.openZip(); err != nil {
		return nil, err
	}
	return modhash.ModInZip(v.Module, v.zipFile, v.zipSize)
}

// checkedMod returns the .mod file. If the zip has another go.mod, the node accepts it only with a checksum record.
func (v *dirVersion) checkedMod() (*content, error) {
	data, err := v.mod()
	c := contentOf(data)
	if err == nil && v.Zip != "" {
		if inZip, err := v.modInZip(); err == nil && !modhash.ModsAgree(data, inZip) { // the zip's own upload reports an error
			c.h1 = modhash.Mod(inZip)
		}
	}
	return c, err
}

// compare returns an error if v's file differs from the node's copy. It ignores broken files, since the cluster has the version.
func (v *dirVersion) compare(kind target.Kind, cached *ringmodv1.Copy) (err error) {
	local := cached.GetH1()
	switch {
	case local == "":
	case kind == target.Zip:
		local, err = v.zipHash(cached)
	case kind == target.Mod && !cached.GetVerified():
		var data []byte
		if data, err = v.mod(); modfile.ModulePath(data) != "" {
			local = modhash.Mod(data)
		}
	}
	if isUnavailable(err) {
		return err
	}
	if err == nil && local != cached.GetH1() {
		return fmt.Errorf("already cached with different content, which is kept: the cluster has %s, the import has %s; to replace it, purge the version, lift the purge and import again", cached.GetH1(), local)
	}
	return nil
}

// zipHash returns the hash of v's zip. It does not read one whose .ziphash is that of cached, or which has the size of a verified copy.
func (v *dirVersion) zipHash(cached *ringmodv1.Copy) (string, error) {
	recorded, _ := v.recordedHash()
	matches := func(size int64) bool {
		return recorded == cached.GetH1() || recorded == "" && cached.GetVerified() && uint64(size) == cached.GetSize()
	}
	if matches(v.ZipSize) {
		return cached.GetH1(), nil
	}
	if err := v.openZip(); err != nil || matches(v.zipSize) {
		return cached.GetH1(), err
	}
	return dirhash.HashZip(v.zipFile.Name(), dirhash.Hash1)
}
