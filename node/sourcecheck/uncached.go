package sourcecheck

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
)

// Uncached downloads modules directly from upstream, bypassing the cache and the archive.
type Uncached struct {
	Upstream  upstream.Source
	Databases []*sumdb.DB
	Private   string
}

// Latest returns the latest version of a module, and its time.
func (u Uncached) Latest(ctx context.Context, path string) (string, time.Time, error) {
	var info struct {
		Version string
		Time    time.Time
	}
	t, err := target.ForModule(path, target.Latest)
	if err != nil {
		return "", time.Time{}, err
	}
	resp, err := u.Upstream.Fetch(ctx, t, upstream.Validators{}, cacheapi.Options{})
	if err != nil {
		return "", time.Time{}, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err == nil {
		err = verify.Info(t, data)
	}
	if err == nil {
		err = json.Unmarshal(data, &info)
	}
	return info.Version, info.Time, err
}

// Zip downloads and verifies a module zip and passes it to the read function.
func (u Uncached) Zip(ctx context.Context, path, version string, read func(zip io.ReaderAt, size int64) error) error {
	m := module.Version{Path: path, Version: version}
	t, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return err
	}
	resp, err := u.Upstream.Fetch(ctx, t, upstream.Validators{}, cacheapi.Options{})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	file, size, err := sysfile.CopyToTemp(resp.Body)
	if err != nil {
		return fmt.Errorf("downloading %s: %w", m, err)
	}
	defer func() { _ = file.Close() }()
	h1, err := verify.New(1).Zip(ctx, m, file, size, cacheapi.Options{})
	if err != nil {
		return err
	}
	// The path of a private module must not reach the checksum database.
	if len(u.Databases) > 0 && !privacy.Patterns(u.Private).Match(path) {
		if err := u.Databases[0].Check(ctx, m, target.Zip, h1, cacheapi.Options{}); err != nil {
			return err
		}
	}
	return read(file, size)
}
