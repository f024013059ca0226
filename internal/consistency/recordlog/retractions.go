package recordlog

import (
	"context"
	"slices"

	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// Retracting returns the versions of a module whose stored .mod file may retract versions: it is unverified, or an
// offline node has found a retraction in it. Such a version often has no zip, so the module index does not name it.
func (l *Log) Retracting(ctx context.Context, path string) (versions []string, err error) {
	l.active.Open()
	if !l.ready.IsOpen() && !work.AwaitFor(ctx, l.ready.Opened(), scanWait) {
		return nil, errLoading
	}
	keys, err := l.sightings.keysOf(path, "")
	for _, key := range keys {
		if key.Kind == target.Mod {
			versions = append(versions, key.Module.Version)
		}
	}
	return versions, err
}

// withoutPlainMods removes the verified .mod files that retract nothing, in place.
func (l *Log) withoutPlainMods(ctx context.Context, files []store.Entry) []store.Entry {
	var pacer work.Pacer
	return slices.DeleteFunc(files, func(e store.Entry) bool {
		if !e.Verified {
			return false
		}
		data, err := l.read(ctx, e.Name)
		if pacer.Pause(ctx) != nil {
			return true // after a stop, the next scan adds the file
		}
		return err == nil && !resolve.Retracts(data)
	})
}
