package age

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/table"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/store"
)

// Retracting returns the versions of a module whose stored .mod file may retract versions: it is unverified, or an
// offline node has found a retraction in it. Such a version often has no zip, so the module index does not name it.
func (k *Service) Retracting(ctx context.Context, path string) (versions []string, err error) {
	k.active.Open()
	if !k.ready.IsOpen() && !work.AwaitFor(ctx, k.ready.Opened(), scanWait) {
		return nil, errLoading
	}
	var recent []string
	for key := range k.sightings.inMemory() { // first, because these rows move to the table
		if key.Path == path {
			recent = append(recent, key.Version)
		}
	}
	stored, err := table.Suffixes(k.cfg.Tables, sightingsTable, path+"@")
	for _, key := range append(recent, stored...) {
		if version, _, ok := strings.Cut(key, "/go.mod"); ok {
			versions = append(versions, version)
		}
	}
	_, _, incomplete := k.sightings.state()
	return versions, cmp.Or(err, incomplete)
}

// withoutPlainMods removes the verified .mod files that retract nothing, in place.
func (k *Service) withoutPlainMods(ctx context.Context, files []store.Entry) []store.Entry {
	var pacer work.Pacer
	return slices.DeleteFunc(files, func(e store.Entry) bool {
		if !e.Verified {
			return false
		}
		data, err := k.read(ctx, e.Name)
		return pacer.Pause(ctx) != nil || err == nil && !resolve.Retracts(data) // after a stop, the next scan adds the file
	})
}
