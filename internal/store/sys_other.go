//go:build !linux && !darwin && !windows

package store

import (
	"errors"
	"io/fs"
	"os"
)

// identityOf uses only the size and modification time, which are portable.
func identityOf(info fs.FileInfo) identity {
	return identity{size: info.Size(), changed: info.ModTime()}
}

func readOnce(*os.File) {}

func uncache(*os.File) {}

func spaceOf(string) (space, error) { return space{}, errors.ErrUnsupported }

func allocated(info fs.FileInfo) int64 { return info.Size() }
