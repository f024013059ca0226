package revisions

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// A node has two files. Each holds fileHeader, the SHA-256 of the rest, and a SettingsUpdate.
const (
	fileHeader   = "ringmod settings 1\n"
	settingsFile = "settings"     // absent if the node knows that the cluster has no settings
	keysFile     = "signing-keys" // disposable
)

func encode(u *ringmodv1.SettingsUpdate) ([]byte, error) {
	body, err := proto.Marshal(u)
	sum := sha256.Sum256(body)
	return slices.Concat([]byte(fileHeader), sum[:], body), err
}

func decode(data []byte) (*ringmodv1.SettingsUpdate, error) {
	rest, ok := bytes.CutPrefix(data, []byte(fileHeader))
	if !ok || len(rest) < sha256.Size || sha256.Sum256(rest[sha256.Size:]) != [sha256.Size]byte(rest) {
		return nil, errors.New("the file is damaged or has an unknown format")
	}
	u := &ringmodv1.SettingsUpdate{}
	return u, proto.Unmarshal(rest[sha256.Size:], u)
}

// file is not safe for concurrent use.
type file struct {
	path    string
	content *ringmodv1.SettingsUpdate // as last read or written; nil if the file is absent
}

func (f *file) read() error {
	data, err := sysfile.ReadFile(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		f.content, err = decode(data)
	}
	if err != nil {
		f.content = &ringmodv1.SettingsUpdate{}
	}
	return err
}

// write stores u if it differs from the content. A nil u removes the file.
func (f *file) write(u *ringmodv1.SettingsUpdate) error {
	if proto.Equal(u, f.content) {
		return nil
	}
	data, err := encode(u)
	if err != nil {
		return err
	}
	if u != nil {
		err = sysfile.WriteAtomic(f.path, data, 0o600)
	} else if err = sysfile.Remove(f.path); errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err != nil {
		return fmt.Errorf("saving the settings: %w", err)
	}
	_ = sysfile.SyncDir(filepath.Dir(f.path)) // not every file system supports it
	f.content = u
	return nil
}
