package modhash

import (
	"archive/zip"
	"bytes"
	"errors"
	"io"
	"slices"

	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"
)

// ModInZip returns the go.mod in the zip of m, or nil if it has none.
func ModInZip(m module.Version, r io.ReaderAt, size int64) ([]byte, error) {
	z, err := zip.NewReader(r, size)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(z.File, func(f *zip.File) bool { return f.Name == m.String()+"/go.mod" })
	if i < 0 {
		return nil, nil
	}
	if z.File[i].UncompressedSize64 > modzip.MaxGoMod {
		return nil, errors.New("its go.mod is larger than the go command accepts")
	}
	in, err := z.File[i].Open()
	if err != nil {
		return nil, err
	}
	defer in.Close()
	return io.ReadAll(in) // package zip enforces the declared size
}

// ModsAgree reports whether two go.mod files can belong to one version. A nil file, as in a zip without one, agrees with any.
// Line endings do not count, because git can convert those in a zip.
func ModsAgree(a, b []byte) bool {
	return a == nil || b == nil || bytes.Equal(bytes.ReplaceAll(a, []byte("\r"), nil), bytes.ReplaceAll(b, []byte("\r"), nil))
}
