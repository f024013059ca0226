package goimport

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// batchSize limits the records in a message. Merging each of them takes a synchronous write.
const batchSize = 64

// Proto converts r for another node.
func (r Record) Proto() *ringmodv1.GoImport {
	return &ringmodv1.GoImport{Path: r.Path, Prefix: r.Prefix, Vcs: r.VCS, Url: r.URL, Subdir: r.Subdir, Seen: r.Seen}
}

// Merge stores the valid records of p that are newer than the stored ones, and its guess if there is none with that root.
func (s Store) Merge(p *ringmodv1.PlaceResponse) error {
	if _, known := s.Guess(p.GetRoot()); !known && p.GetRoot() != "" && IsRemote(p.GetUrl()) {
		if err := s.PutGuess(Location{Root: p.GetRoot(), URL: p.GetUrl(), Subdir: p.GetSubdir()}); err != nil {
			return err
		}
	}
	for _, m := range p.GetImports() {
		own, known := s.Record(m.GetPath())
		upToDate := known && own.Seen >= m.GetSeen()
		if !HasPathPrefix(m.GetPath(), m.GetPrefix()) || upToDate {
			continue
		}
		tag := Tag{Prefix: m.GetPrefix(), VCS: m.GetVcs(), URL: m.GetUrl(), Subdir: m.GetSubdir()}
		if err := s.Put(Record{Tag: tag, Path: m.GetPath(), Seen: m.GetSeen(), Lost: own.Lost && own.Tag == tag}); err != nil {
			return err
		}
	}
	return nil
}

// Export passes the records and guesses that were added or changed since a time to send, in messages for Merge.
func (s Store) Export(since time.Time, send func(*ringmodv1.PlaceResponse) error) error {
	err := eachBatch(s, recordsDir, since, batchSize, func(records []Record) error {
		return send(&ringmodv1.PlaceResponse{Imports: sliceutil.Map(records, Record.Proto)})
	})
	if err != nil {
		return err
	}
	return eachBatch(s, guessesDir, since, 1, func(guesses []Location) error {
		return send(&ringmodv1.PlaceResponse{Root: guesses[0].Root, Url: guesses[0].URL, Subdir: guesses[0].Subdir})
	})
}

// eachBatch visits the recent files of a directory in batches that are not empty. It skips corrupt files, as lookups do.
func eachBatch[T any](s Store, dir string, since time.Time, size int, visit func([]T) error) error {
	dir = filepath.Join(string(s), dir)
	isOlder := func(info fs.FileInfo, err error) bool { return err == nil && info.ModTime().Before(since) }
	if isOlder(os.Stat(dir)) {
		return nil
	}
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	files = slices.DeleteFunc(files, func(f fs.DirEntry) bool { return filepath.Ext(f.Name()) != ".json" || isOlder(f.Info()) })
	for chunk := range slices.Chunk(files, size) {
		var batch []T
		for _, file := range chunk {
			var record T
			if err := read(filepath.Join(dir, file.Name()), &record); err == nil {
				batch = append(batch, record)
			} else if _, unreadable := errors.AsType[*fs.PathError](err); unreadable {
				return err
			}
		}
		if len(batch) == 0 {
			continue
		}
		if err := visit(batch); err != nil {
			return err
		}
	}
	return nil
}
