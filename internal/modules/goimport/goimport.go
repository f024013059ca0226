// Package goimport parses and selects go-import tags as the go command does, and stores and merges the vanity
// records that are made from them.
//
// It sends no requests. Package direct decides when a tag is recorded and when a record stands in for a
// vanity host that has failed.
package goimport

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// Tag is the content of a go-import meta tag.
type Tag struct {
	Prefix, VCS, URL, Subdir string
}

// Record is the tag last served for one import path. Paths below it may have records of their own.
type Record struct {
	Tag

	Path string
	Seen int64 // Unix time in microseconds
	Lost bool  `json:",omitempty"` // the host responds, but no longer with a go-import tag
}

// Location identifies a git repository. Older releases stored locations that they had guessed from module
// paths. A guess does not record its module, and its Root may be shorter than the real go-import prefix.
type Location struct {
	Root   string // path prefix of the repository's modules
	URL    string
	Subdir string // directory in the repository that corresponds to Root
	Lost   bool   `json:",omitempty"` // as in Record
}

// Store is the directory of a node's records. Each record is a JSON file, named by the SHA-256 of its path.
type Store string

const (
	recordsDir = "imports"
	guessesDir = "places"
)

// Record returns the record of exactly this path.
func (s Store) Record(path string) (r Record, ok bool) {
	ok = read(s.file(recordsDir, path), &r) == nil && r.Path == path
	return r, ok
}

// Put stores r durably. The file's modification time is that of the last change of the tag.
func (s Store) Put(r Record) error {
	file := s.file(recordsDir, r.Path)
	previous, _ := s.Record(r.Path)
	info, statErr := os.Stat(file)
	if err := write(file, r); err != nil || statErr != nil || previous.Tag != r.Tag {
		return err
	}
	return os.Chtimes(file, time.Time{}, info.ModTime())
}

// Len returns the number of records.
func (s Store) Len() int {
	files, _ := os.ReadDir(filepath.Join(string(s), recordsDir)) // the directory may not exist yet
	return len(files)
}

// Guess returns the guess with exactly this root.
func (s Store) Guess(root string) (l Location, ok bool) {
	ok = read(s.file(guessesDir, root), &l) == nil && l.Root == root
	return l, ok
}

// HasGuesses reports whether any guess has been stored.
func (s Store) HasGuesses() bool {
	_, err := os.Stat(filepath.Join(string(s), guessesDir))
	return !errors.Is(err, fs.ErrNotExist)
}

// PutGuess stores l durably.
func (s Store) PutGuess(l Location) error { return write(s.file(guessesDir, l.Root), l) }

func (s Store) file(dir, path string) string {
	return filepath.Join(string(s), dir, fmt.Sprintf("%x.json", sha256.Sum256([]byte(path))))
}

func read(file string, record any) error {
	data, err := sysfile.ReadFile(file)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, record)
}

func write(file string, record any) error {
	data, err := json.Marshal(record)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return sysfile.WriteAtomic(file, data, 0o600)
}

// HasPathPrefix reports whether path is prefix or is below it.
func HasPathPrefix(path, prefix string) bool {
	return prefix != "" && strings.HasPrefix(path+"/", strings.TrimSuffix(prefix, "/")+"/")
}

// IsRemote reports whether text is an HTTPS or SSH URL that can safely be put in a go-import tag.
func IsRemote(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Scheme == "https" || u.Scheme == "ssh") && !strings.ContainsAny(text, " \t\n\"<>&")
}
