package document

import (
	"context"
	"slices"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/modules/modgraph"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/internal/modbody"
)

// maxNestedReads limits the go.mod files that isLookupOfNested reads.
const maxNestedReads = 8

// canAnswerThrottled reports whether whileHanging has a response that spares a client the wait for a throttled source.
func (d *Documents) canAnswerThrottled(ctx context.Context, req cacheapi.Request) bool {
	t := req.Target
	switch {
	case req.Mode == cacheapi.OnlyIfCached:
	case !t.Kind.Immutable() && isAnswer(cacheapi.Discard(d.getStale(ctx, req))):
	case absence.Decide(d.evidence(ctx, t, errHanging)) == absence.Assumed:
	default:
		return d.isNeedlessLookup(ctx, t)
	}
	return true
}

// isNeedlessLookup reports whether t looks up a path above a module, for which the go command ignores errors.
func (d *Documents) isNeedlessLookup(ctx context.Context, t target.Target) bool {
	if !d.IsAboveModule(t) {
		return false
	}
	// Even if the path is a module, a version that PATH/vN has is not one of its own.
	if major := semver.Major(t.Version); major != "" && slices.Contains(d.zipVersions(ctx, t.Path+"/"+major, false), t.Version) {
		return true
	}
	if d.isModule(ctx, t) != absence.No {
		return false
	}
	_, invalid := goimport.FromPath(t.Path) // such as an owner on github.com
	return t.Kind != target.Info || invalid != nil || d.isLookupOfNested(ctx, t)
}

// isLookupOfNested tells a lookup from the download of a module that has others below its path. A lookup names the
// version of one of those. So may a download, if they are released together, but then they require that module.
func (d *Documents) isLookupOfNested(ctx context.Context, t target.Target) bool {
	if d.ModulesBelow == nil {
		return false
	}
	read := 0
	for _, path := range sliceutil.Unique(d.ModulesBelow(t.Path)) {
		if !slices.Contains(d.zipVersions(ctx, path, false), t.Version) {
			continue
		}
		data, ok := d.storedGoMod(ctx, module.Version{Path: path, Version: t.Version})
		if !ok {
			continue
		}
		nested, _ := modgraph.Parse(data)
		if slices.ContainsFunc(nested.Require, func(m module.Version) bool { return m.Path == t.Path }) {
			return false
		}
		if read++; read == maxNestedReads {
			break
		}
	}
	return read > 0
}

// storedGoMod reads the go.mod of m. The go command fetches the .mod file only after its lookups, so the zip may have the only copy.
func (d *Documents) storedGoMod(ctx context.Context, m module.Version) (data []byte, ok bool) {
	for _, kind := range []target.Kind{target.Mod, target.Zip} {
		t, err := target.ForVersion(m, kind)
		if err != nil {
			break
		}
		if obj, err := d.openStored(ctx, t); err == nil {
			data, err = modbody.GoMod(t, obj.Body)
			return data, err == nil
		}
	}
	return nil, false
}
