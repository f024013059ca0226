package config

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/node/credentials"
)

// OpenCredentials reads the credentials file.
func (o *Options) OpenCredentials(log *slog.Logger) (*credentials.Credentials, error) {
	c, err := credentials.Open(credentials.Config{File: o.Credentials, GitConfig: o.GitConfig, Private: o.Private, Logger: log})
	if err != nil {
		return nil, settings.Usagef("--credentials, --git-config: %w", err)
	}
	return c, nil
}

// SumdbSpecs returns the parsed values of --sumdb, which checkSources has validated.
func (o *Options) SumdbSpecs() []sumdb.Spec {
	var specs []sumdb.Spec
	for _, s := range o.Sumdbs {
		if spec, err := sumdb.ParseSpec(s); err == nil {
			specs = append(specs, spec)
		}
	}
	return specs
}

// NetrcFile returns [netrc.Path] as an absolute path, or "" if the file is in an inaccessible home
// directory, such as another user's.
func NetrcFile() string {
	file := netrc.Path()
	if _, err := os.Stat(file); os.Getenv("NETRC") == "" && err != nil && !errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	if abs, err := filepath.Abs(file); err == nil && file != "" {
		return abs
	}
	return file
}
