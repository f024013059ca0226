package modindex

import (
	"strings"

	"github.com/ringmod/ringmod/internal/store/indexorder"
)

// Versions returns the versions of a module for which the cluster has ever stored a zip, even
// purged ones. The list is unordered and may have duplicates. Versions contacts no other node. ok
// is false if the index cannot be read or has not caught up with the cluster yet.
func (k *Keeper) Versions(path string) (versions []string, ok bool) {
	if !k.ready.IsOpen() {
		return nil, false
	}
	k.index.mu.Lock() // read the unsaved entries before the disk, so that a concurrent save cannot hide one
	for entry := range k.index.unsaved {
		if rest, ok := strings.CutPrefix(entry, path); ok && strings.HasPrefix(rest, "@") {
			versions = append(versions, rest[1:])
		}
	}
	k.index.mu.Unlock()
	saved, err := indexorder.Versions(k.index.tables, path)
	return append(versions, saved...), err == nil
}

// HasModuleBelow reports whether path is a proper prefix of a module that is known to have been stored.
func (k *Keeper) HasModuleBelow(path string) bool {
	prefix, found := path+"/", false
	k.index.mu.Lock()
	for entry := range k.index.unsaved {
		found = found || strings.HasPrefix(entry, prefix)
	}
	k.index.mu.Unlock()
	return found || indexorder.HasModuleBelow(k.index.tables, path)
}

// maxModulesBelow limits the cost of ModulesBelow.
const maxModulesBelow = 2048

// ModulesBelow returns the modules that have path as a proper prefix and are known to have been stored. If
// there are thousands, it returns only some. The list is unordered and may have duplicates.
func (k *Keeper) ModulesBelow(path string) (modules []string) {
	k.index.mu.Lock()
	for entry := range k.index.unsaved {
		if module, _, _ := strings.Cut(entry, "@"); strings.HasPrefix(module, path+"/") {
			modules = append(modules, module)
		}
	}
	k.index.mu.Unlock()
	return append(modules, indexorder.ModulesBelow(k.index.tables, path, maxModulesBelow)...)
}
