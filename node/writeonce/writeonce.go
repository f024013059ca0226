// Package writeonce decides which content an archived module file keeps when writers disagree or the
// file is damaged. Packages archiver and publisher write through it.
//
// The first writer of a name wins. A go.mod or zip that no checksum database covers also gets a
// hash record, written after the file. The record distinguishes a damaged or deleted file from one
// that never existed, and determines which content can repair the file. If the record is missing,
// the next Put of that file writes it.
//
// The package covers only the archive. Package content decides what a node may store, and package scrub
// resolves conflicts between nodes.
package writeonce

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"regexp"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
)

// ErrDamaged reports an archived file that is invalid, or missing although it has a hash record.
var ErrDamaged = errors.New("the archived file is damaged")

// Files gives access to the module files of an archive.
type Files struct {
	Store    archive.Store
	Verifier *verify.Verifier
}

// File is content to be archived.
type File struct {
	Target  target.Target
	Content *io.SectionReader
	H1      string // empty for a .info
	// Verified is set if a checksum database confirmed H1, so Put may replace differing content.
	Verified bool
	// Cached is set if the cluster already serves the content. Put then uses the content to repair
	// a damaged file even if that file has no hash record.
	Cached bool
	// Suspect is set if the archived file failed verification, so Put must not trust its size.
	Suspect bool
}

// Result describes the archived file after Put.
type Result struct {
	Written  bool      // this call stored the content
	Created  bool      // the file is new, rather than repaired or already present
	H1       string    // hash that the archive requires; differs from File.H1 if the archive already has other content
	Modified time.Time // modification time of a file that already existed
}

// Put archives file. Existing content stays unless it is damaged or a known hash proves it wrong.
// After an error the file may or may not be stored; calling Put again is safe.
func (f Files) Put(ctx context.Context, file File) (Result, error) {
	needsRecord := file.H1 != "" && !file.Verified
	recorded := ""
	if needsRecord {
		var err error
		recorded, err = f.Recorded(ctx, file.Target)
		conflicts := recorded != "" && recorded != file.H1
		if err != nil || conflicts {
			return Result{H1: recorded}, err
		}
	}
	result, err := f.write(ctx, file, file.Verified || recorded != "")
	if err != nil || !needsRecord || recorded != "" {
		return result, err
	}
	return result, f.record(ctx, file.Target, result.H1)
}

// write creates or repairs the file. proven is true if file is known to have the correct content.
func (f Files) write(ctx context.Context, file File, proven bool) (Result, error) {
	name := file.Target.String()
	existing, err := f.Store.Create(ctx, name, file.Content)
	if err != nil || existing == nil {
		return Result{Written: err == nil, Created: err == nil && (file.Verified || !proven), H1: file.H1}, err
	}
	result := Result{H1: file.H1, Modified: existing.Modified}
	if file.Verified && !file.Suspect && existing.Size == file.Content.Size() {
		return result, nil
	}
	theirs, err := f.inspect(ctx, file.Target)
	damaged := errors.Is(err, ErrDamaged)
	switch {
	case err != nil && !damaged, damaged && !proven && !file.Cached:
		return result, err
	case !damaged && (theirs == file.H1 || !proven):
		result.H1 = theirs
		return result, nil
	}
	if err := f.Store.Remove(ctx, name); err != nil {
		return result, fmt.Errorf("failed to replace damaged file %s: %w", name, err)
	}
	existing, err = f.Store.Create(ctx, name, file.Content)
	if err == nil && existing != nil {
		err = fmt.Errorf("%s was written by another node while it was being repaired", name)
	}
	result.Written = err == nil
	return result, err
}

// Hash returns the hash that the archive requires for a go.mod or zip, or "" if there is none.
func (f Files) Hash(ctx context.Context, t target.Target) (string, error) {
	h1, err := f.Recorded(ctx, t)
	if err == nil && h1 == "" {
		h1, err = f.inspect(ctx, t)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return h1, err
}

// inspect reads the archived file, checks its format and returns its hash.
func (f Files) inspect(ctx context.Context, t target.Target) (h1 string, err error) {
	file, err := f.Store.Open(ctx, t.String())
	if err != nil {
		return "", err
	}
	defer file.Body.Close()
	if file.Size > upstream.Limit(t.Kind) {
		return "", fmt.Errorf("%w: %s has %d bytes", ErrDamaged, t, file.Size)
	}
	if t.Kind == target.Zip {
		h1, err = f.hashZip(ctx, t, file)
	} else {
		h1, err = hashText(t, file)
	}
	if cacheapi.ReasonOf(err) == cacheapi.Broken {
		err = fmt.Errorf("%w: %v", ErrDamaged, err) //nolint:errorlint // a wrapped err would keep its cacheapi.Reason, which attributes the damage to upstream
	}
	return h1, err
}

func (f Files) hashZip(ctx context.Context, t target.Target, file *archive.Object) (string, error) {
	temp, err := sysfile.NewTemp()
	if err != nil {
		return "", fmt.Errorf("creating a file to check the archived zip: %w", err)
	}
	defer func() { _ = temp.Close() }()
	if _, err := io.CopyN(temp, file.Body, file.Size); err != nil {
		return "", fmt.Errorf("copying the archived zip: %w", err)
	}
	return f.Verifier.Zip(ctx, t.Module(), temp, file.Size, cacheapi.Options{})
}

func hashText(t target.Target, file *archive.Object) (string, error) {
	data := make([]byte, file.Size)
	if _, err := io.ReadFull(file.Body, data); err != nil {
		return "", fmt.Errorf("reading the archived file: %w", err)
	}
	if t.Kind == target.Mod {
		return verify.Mod(t, data)
	}
	return "", verify.Info(t, data)
}

// A hash record contains the file's go.sum hash and a newline.
var recordFormat = regexp.MustCompile(`^h1:[A-Za-z0-9+/]{43}=\n$`)

const maxRecord = 1 << 10

func recordName(name string) string { return ".ringmod-sums/" + name + ".h1" }

// Recorded returns the hash record of t, or "" if it has no valid one.
func (f Files) Recorded(ctx context.Context, t target.Target) (string, error) {
	if t.Kind != target.Mod && t.Kind != target.Zip {
		return "", nil
	}
	data, err := archive.Read(ctx, f.Store, recordName(t.String()), maxRecord)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", nil
	case err != nil || !recordFormat.Match(data):
		return "", err
	}
	return string(data[:len(data)-1]), nil
}

func (f Files) record(ctx context.Context, t target.Target, h1 string) error {
	name, content := recordName(t.String()), []byte(h1+"\n")
	existing, err := f.Store.Create(ctx, name, archive.Bytes(content))
	if err != nil || existing == nil {
		return err
	}
	return f.Store.Update(ctx, name, func(old []byte) []byte {
		if recordFormat.Match(old) {
			return old
		}
		return content
	})
}

// Remove deletes a file and its hash record. The record is deleted first: records cannot be listed,
// so one that outlived its file would not be found again.
func (f Files) Remove(ctx context.Context, name string) error {
	if t, err := target.Parse(name); err == nil && (t.Kind == target.Mod || t.Kind == target.Zip) {
		if err := f.Store.Remove(ctx, recordName(name)); err != nil {
			return err
		}
	}
	return f.Store.Remove(ctx, name)
}

// IsPublished reports whether a .info file belongs to a version added by 'ringmod publish'.
func IsPublished(info []byte) bool {
	var parsed struct{ Origin struct{ VCS string } }
	return json.Unmarshal(info, &parsed) == nil && parsed.Origin.VCS == verify.Published
}
