package modindex

import (
	"context"
	"math"
	"strings"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// MaxPage is the highest limit that a ModuleIndex request can set. A page exceeds its limit only to
// include all entries that have the same time as its last one.
const MaxPage = 2000

const (
	maxTime      = math.MaxInt64 / 2
	maxDiskPages = 64 // maximum number of batches of pageSize entries read from disk for one response
)

// ModuleIndex implements CacheService.ModuleIndex. Disk errors are returned as *cacheapi.Error.
func (k *Keeper) ModuleIndex(ctx context.Context, req *ringmodv1.ModuleIndexRequest) (*ringmodv1.ModuleIndexResponse, error) {
	end := int64(maxTime)
	if len(k.peers.Others()) > 0 {
		end = k.index.visibleEnd()
	}
	resp := &ringmodv1.ModuleIndexResponse{Next: max(1, req.GetSince())}
	limit := int(min(max(1, req.GetLimit()), MaxPage))
	for range maxDiskPages {
		batch, next, err := k.index.read(resp.GetNext(), end)
		if err != nil {
			return nil, &cacheapi.Error{Reason: cacheapi.Internal, Text: "cannot read the module index on this node", Err: err}
		}
		for _, f := range batch {
			if n := len(resp.GetVersions()); n >= limit && f.Time > resp.GetVersions()[n-1].GetTime() {
				resp.Next = f.Time
				return resp, nil
			}
			if k.isShown(f, req.GetIncludePrivate()) {
				resp.Versions = append(resp.Versions, encode([]store.First{f})...)
			}
		}
		resp.Next = next
		if next == 0 {
			break
		}
	}
	return resp, context.Cause(ctx)
}

func (k *Keeper) isShown(f store.First, private bool) bool {
	m := parse(f.Version)
	return (private || !privacy.Patterns(k.cfg.Private).Match(m.Path)) && k.cfg.Purges.CheckVersion(m) == nil
}

// parse splits MODULE@VERSION without validating it.
func parse(text string) module.Version {
	path, version, _ := strings.Cut(text, "@")
	return module.Version{Path: path, Version: version}
}
