package sysfile

import (
	"path/filepath"
	"strings"
)

// URL converts text such as file://C:\dir to a valid file URL on Windows. It returns any other
// text, and all text on other systems, unchanged.
func URL(text string) string {
	if name, ok := strings.CutPrefix(text, "file://"); ok && filepath.VolumeName(name) != "" {
		return "file:///" + filepath.ToSlash(name)
	}
	return text
}

// FromURL converts the path of a file URL to a file name. On Windows, /C:/dir becomes C:\dir.
func FromURL(path string) string {
	if name := filepath.FromSlash(strings.TrimPrefix(path, "/")); filepath.VolumeName(name) != "" {
		return name
	}
	return filepath.FromSlash(path)
}
