package module

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/engine"
	"github.com/ringmod/ringmod/gateway/selection"
	"github.com/ringmod/ringmod/gateway/webui/refusal"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
)

const (
	// maxDocumentAge is the age beyond which a stored version list no longer shows which version is the latest.
	maxDocumentAge = 24 * time.Hour
	// maxLatestFile is the size limit of each file that is read to find the latest version.
	maxLatestFile = 1 << 20
)

var errUndecided = errors.New("the age of a version is unknown")

// loadLatest sets the version that the go command would select for @latest through this gateway, if the stored documents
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
	isPurged := func(version string) bool {
		return h.cfg.Refusals.Purge(module.Version{Path: v.Path, Version: version}) != nil
	}
	rules := selection.Selection{
		Path:  v.Path,
		GoMod: func(version string) ([]byte, error) { return read(resolve.Mod.Target(v.Path, version)), nil },
		Decide: func(versions []string) ([]policy.Decision, error) {
			decisions, err := h.cfg.Refusals.Decide(ctx, engine.Query{Path: v.Path, Versions: versions, CachedOnly: true})
			if slices.ContainsFunc(decisions, refusal.IsUndecided) {
				return nil, errUndecided
			}
			return decisions, err
		},
	}
	readFile := func(version string, file resolve.Files) []byte { return read(file.Target(v.Path, version)) }
	m := resolve.FromList(v.Path, list, readFile)
	m.Excluded, m.Available = isPurged, resolve.Inventory{}
	for _, each := range v.All {
		if each.GetSize() > 0 && !module.IsPseudoVersion(each.GetVersion()) {
			m.Available[each.GetVersion()] = resolve.Complete
		}
	}
	list, err := rules.ListNewest([]byte(strings.Join(m.List(), "\n")), nil)
	if err != nil {
		return
	}
	if v.Latest = resolve.FromList(v.Path, list, readFile).Latest(); v.Latest == "" { // without tags, only upstream knows the newest commit
		var info struct{ Version string }
		if json.Unmarshal(read(target.ForModule(v.Path, target.Latest)), &info) == nil && module.IsPseudoVersion(info.Version) && !m.Excluded(info.Version) {
			v.Latest = info.Version
		}
	}
	if v.Latest == "" || h.cfg.Refusals.Check(ctx, module.Version{Path: v.Path, Version: v.Latest}) != nil { // every version is denied
		v.Latest = ""
	} else if i := slices.IndexFunc(v.All, func(each *version) bool { return each.GetVersion() == v.Latest }); i >= 0 {
		v.All[i].Latest, v.CachedLatest = true, v.All[i]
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
