package document

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"github.com/ringmod/ringmod/internal/modules/absence"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/modules/modgraph"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/modbody"
)

// This file recognizes the lookups whose errors the go command ignores.
//
// To resolve PATH@QUERY, the go command sends the query for PATH and for each prefix of it. Once a module has
// the package, it ignores the errors of shorter paths. But the same request could be for such a path itself.

// maxNestedReads limits the go.mod files that nestedAt reads.
const maxNestedReads = 8

// isLookupAbove reports whether t is part of the lookup of a module below its path. That is so if a stored
// module below the path can answer the same query, and nothing suggests that the path itself can.
func (d *Documents) isLookupAbove(ctx context.Context, t target.Target) bool {
	if !d.IsAboveModule(t) {
		return false
	}
	if _, err := goimport.FromPath(t.Path); err != nil { // it cannot be a module, like an owner on github.com
		return true
	}
	if major := semver.Major(t.Version); major != "" && slices.Contains(d.zipVersions(ctx, t.Path+"/"+major, false), t.Version) {
		return true // the version belongs to PATH/vN
	}
	if t.Kind != target.Info { // any module can answer
		return d.isModule(ctx, t) == absence.No
	}
	nested, ok := d.nestedAt(ctx, t)
	return ok && !nested.requiresPath && !d.mayHaveVersion(ctx, t, nested.stored)
}

// mayHaveVersion reports whether the path of t is a known module, unless its saved list rules out the version
// of t. A list that is older than the nested module's version cannot rule out a next release.
func (d *Documents) mayHaveVersion(ctx context.Context, t target.Target, nestedStored time.Time) bool {
	if d.isModule(ctx, t) == absence.No {
		return false
	}
	list := d.sourceList(ctx, t.Path)
	if list.origin != fromSource {
		return true
	}
	versions := append(strings.Fields(string(list.Body)), d.zipVersions(ctx, t.Path, true)...)
	isPassed := slices.ContainsFunc(versions, func(v string) bool { return semver.Compare(v, t.Version) > 0 })
	mayBeNew := !isPassed && !list.Fetched.After(nestedStored)
	isListed := slices.Contains(versions, t.Version) || slices.Contains(versions, t.Version+"+incompatible")
	return isListed || mayBeNew || module.IsPseudoVersion(t.Version)
}

// nestedVersion describes the stored modules below a path that have a given version.
type nestedVersion struct {
	stored       time.Time // when the last of them was
	requiresPath bool      // one requires the path at that version, as modules do that are released together
}

// nestedAt describes the modules below the path of t that have the version of t, and reports whether there are any.
func (d *Documents) nestedAt(ctx context.Context, t target.Target) (nested nestedVersion, ok bool) {
	if d.ModulesBelow == nil {
		return nested, false
	}
	read := 0
	for _, path := range sliceutil.Unique(d.ModulesBelow(t.Path)) {
		if !slices.Contains(d.zipVersions(ctx, path, false), t.Version) {
			continue
		}
		data, stored, ok := d.storedGoMod(ctx, module.Version{Path: path, Version: t.Version})
		if !ok {
			continue
		}
		if stored.After(nested.stored) {
			nested.stored = stored
		}
		goMod, _ := modgraph.Parse(data)
		nested.requiresPath = slices.Contains(goMod.Require, t.Module())
		read++
		if nested.requiresPath || read == maxNestedReads {
			break
		}
	}
	return nested, read > 0
}

// storedGoMod reads the go.mod of m. The go command fetches the .mod file only after its lookups, so the zip may have the only copy.
func (d *Documents) storedGoMod(ctx context.Context, m module.Version) (data []byte, stored time.Time, ok bool) {
	for _, kind := range []target.Kind{target.Mod, target.Zip} {
		t, err := target.ForVersion(m, kind)
		if err != nil {
			break
		}
		if obj, err := d.openStored(ctx, t); err == nil {
			data, err = modbody.GoMod(t, obj.Body)
			return data, cmp.Or(obj.ModTime, time.Now()), err == nil
		}
	}
	return nil, time.Time{}, false
}
