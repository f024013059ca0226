package module

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	// maxDocumentAge is the age beyond which a stored version list no longer shows which version is the latest.
	maxDocumentAge = 24 * time.Hour
	// maxLatestFile is the size limit of each file that is read to find the latest version.
	maxLatestFile = 1 << 20
)

// loadLatest sets the version that the go command would select for @latest, if the stored documents
// show it. The newest cached version is not enough, because upstream may have a newer one.
func (h *Handler) loadLatest(ctx context.Context, v *view) {
	read := func(t target.Target, err error) []byte {
		if err != nil {
			return nil
		}
		return h.readRecent(ctx, t)
	}
	list := read(target.ForModule(v.Path, target.List))
	if list == nil {
		return
	}
	m := resolve.FromList(v.Path, list, func(version string, file resolve.Files) []byte { return read(file.Target(v.Path, version)) })
	m.Excluded = func(version string) bool { return h.cfg.Purged(module.Version{Path: v.Path, Version: version}) != nil }
	m.Available = resolve.Inventory{}
	for _, each := range v.All {
		if each.GetSize() > 0 && !module.IsPseudoVersion(each.GetVersion()) {
			m.Available[each.GetVersion()] = resolve.Complete
		}
	}
	if v.Latest = m.Latest(); v.Latest == "" { // without tags, only upstream knows the newest commit
		var info struct{ Version string }
		if json.Unmarshal(read(target.ForModule(v.Path, target.Latest)), &info) == nil && module.IsPseudoVersion(info.Version) && !m.Excluded(info.Version) {
			v.Latest = info.Version
		}
	}
	if i := slices.IndexFunc(v.All, func(each *version) bool { return each.GetVersion() == v.Latest }); i >= 0 {
		v.All[i].Latest, v.HasLatest = true, true
	}
}

// readRecent returns a stored file. It returns nil if the file cannot be read or is an old document.
func (h *Handler) readRecent(ctx context.Context, t target.Target) []byte {
	obj, err := h.cfg.Store.Open(ctx, t)
	data, err := cacheapi.ReadAtMost(obj, err, maxLatestFile)
	if err != nil || !t.Kind.Immutable() && obj.Age > maxDocumentAge {
		return nil
	}
	return append([]byte{}, data...) // an empty list is not nil
}
