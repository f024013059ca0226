//go:build !linux

package sysfile

import (
	"errors"
	"os"
)

// CreateMemory returns errors.ErrUnsupported, because only Linux has memory files.
func CreateMemory(string) (*os.File, error) { return nil, errors.ErrUnsupported }

// Seal returns errors.ErrUnsupported.
func Seal(*os.File) error { return errors.ErrUnsupported }

// UseHugePages does nothing.
func UseHugePages(*os.File, int64) {}
