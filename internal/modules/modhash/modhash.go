// Package modhash computes the h1 hashes of go.sum from the SHA-256 digests of files.
package modhash

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"slices"
	"strings"
)

// File is the name and digest of a file. The name must not contain a newline.
type File struct {
	Name string
	Sum  [sha256.Size]byte
}

// Files returns what dirhash.Hash1 computes from the files' content. It sorts files.
func Files(files []File) string {
	slices.SortFunc(files, func(a, b File) int { return strings.Compare(a.Name, b.Name) })
	total := sha256.New()
	var line []byte
	for _, f := range files {
		line = append(hex.AppendEncode(line[:0], f.Sum[:]), "  "...)
		line = append(append(line, f.Name...), '\n')
		total.Write(line)
	}
	return "h1:" + base64.StdEncoding.EncodeToString(total.Sum(nil))
}

// Mod returns the hash of a go.mod file.
func Mod(data []byte) string { return Files([]File{{"go.mod", sha256.Sum256(data)}}) }
