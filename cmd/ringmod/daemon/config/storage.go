package config

import (
	"cmp"
	"fmt"
	"os"
	"strings"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/ring"
)

// DefaultCopyRate is the default value of --copy-rate.
const DefaultCopyRate = "10MiB"

// CheckDataDir returns an error if DataDir is unsuitable.
func (o *Options) CheckDataDir() error {
	if info, err := os.Stat(o.DataDir); err == nil && !info.IsDir() {
		return fmt.Errorf("--data-dir %s is a file, not a directory", o.DataDir)
	}
	return nil
}

// CopyBytesPerSecond validates --copy and --copy-rate. It returns the bytes per second, or 0 without --copy all.
func (o *Options) CopyBytesPerSecond() (int64, error) {
	limit, err := store.ParseLimit(strings.TrimSuffix(cmp.Or(o.CopyRate, DefaultCopyRate), "/s"))
	switch mode := strings.ToLower(o.Copy); {
	case err != nil || limit.Bytes == 0:
		return 0, settings.Usagef("--copy-rate %q must be a size per second of at least 1MiB, such as 10MiB", o.CopyRate)
	case mode == "all":
		return limit.Bytes, nil
	case mode != "used" && mode != "":
		return 0, settings.Usagef("--copy must be used or all, not %q", o.Copy)
	}
	return 0, nil
}

// CopiesAll reports whether the region copies the objects of all others.
func (o *Options) CopiesAll() bool { return strings.EqualFold(o.Copy, "all") }

// IsEdge reports whether the process is a gateway with a disk cache.
func (o *Options) IsEdge() bool { return !o.Node && o.DiskCache != "" && !isOff(o.DiskCache) }

// DiskCacheLimit parses --disk-cache. The zero Limit means that it is off.
func (o *Options) DiskCacheLimit() (store.Limit, error) {
	if !o.IsEdge() {
		return store.Limit{}, nil
	}
	limit, err := store.ParseLimit(o.DiskCache)
	switch {
	case err != nil:
		err = settings.Usagef("--disk-cache %q: %w", o.DiskCache, err)
	case o.CacheDir == "":
		err = settings.Usagef("--disk-cache needs a directory: set --cache-dir")
	}
	return limit, err
}

// HasNoSource reports whether a node cannot fetch an unarchived object again. The store does not
// know what a read-only archive has, so such a node relies on the marks of its imports.
func (o *Options) HasNoSource() bool {
	return o.Upstream == "off" && o.Fetch != ring.FetchRemote && (o.Archive == "" || !o.ArchiveReadOnly)
}

// WritableArchive returns the URL of the archive that this node writes to, or "".
func (o *Options) WritableArchive() string {
	if o.ArchiveReadOnly {
		return ""
	}
	return o.Archive
}
