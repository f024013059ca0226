package sumdb

import (
	"context"

	"github.com/ringmod/ringmod/internal/cacheapi/call"
	"github.com/ringmod/ringmod/internal/target"
)

// Remote is like FetchFunc, but has no parameter for the options.
type Remote interface {
	Fetch(ctx context.Context, t target.Target) ([]byte, error)
}

// Storage is like Files, but has no parameter for the options.
type Storage interface {
	ReadFile(ctx context.Context, name string) ([]byte, error)
	WriteFile(ctx context.Context, name string, data []byte) error
}

// applyDeprecated derives the fields that are unset from their deprecated counterparts.
func (cfg *Config) applyDeprecated() {
	if cfg.Fetch == nil {
		cfg.Fetch = fetchFrom(cfg.Remote)
	}
	if cfg.FetchFromMembers == nil && cfg.Members != nil {
		cfg.FetchFromMembers = fetchFrom(cfg.Members)
	}
	if cfg.Files == nil {
		cfg.Files = storageFiles{cfg.Storage}
	}
}

func fetchFrom(r Remote) FetchFunc {
	return func(ctx context.Context, t target.Target, o call.Options) ([]byte, error) {
		return r.Fetch(call.NewContext(ctx, o), t)
	}
}

type storageFiles struct{ Storage }

func (s storageFiles) WriteFileWith(ctx context.Context, name string, data []byte, o call.Options) error {
	return s.WriteFile(call.NewContext(ctx, o), name, data)
}
