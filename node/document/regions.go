package document

import (
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/fill"
	"github.com/ringmod/ringmod/node/local"
)

// Regions finds the versions of a module in the whole cluster. Every node has the module index,
// which names the versions that the cluster has stored. A request therefore normally contacts other
// regions only for a version that is in the index but not available locally.
type Regions interface {
	fill.Cluster

	// Indexed returns the versions whose zips the cluster has stored at some time, without contacting
	// other nodes. ok is false if the index is unreadable or incomplete.
	Indexed(path string) (versions []string, ok bool)
	// Locate lists a module's files on other nodes until the enough callback accepts the list.
	// complete is false if the list was never accepted and a live node did not respond.
	Locate(ctx context.Context, path string, enough func(resolve.Inventory) bool) (_ resolve.Inventory, complete bool)
	// Read returns a .info file, a .mod file or a document, with its age, from the disk of any other node.
	// Of several documents, it returns the newest.
	Read(ctx context.Context, t target.Target) (data []byte, age time.Duration, err error)
	// PurgeTime returns the time of a version's last purge or lift, or zero.
	PurgeTime(m module.Version) time.Time
}

// indexed returns the versions of a module whose zips any region may have, except purged ones.
func (d *Documents) indexed(ctx context.Context, path string) []string {
	if d.Regions == nil {
		return nil
	}
	done := local.BeginDiskWait(ctx)
	versions, ok := d.Regions.Indexed(path)
	done()
	if !ok {
		f := d.factsOf(ctx, path, nil)
		f.addPeerFiles(ctx, true)
		versions = append(f.cached.With(resolve.Zip), f.cached.With(resolve.Unreachable)...)
	}
	return slices.DeleteFunc(versions, func(v string) bool {
		return d.Purges.CheckVersion(module.Version{Path: path, Version: v}) != nil
	})
}

// locate adds other nodes' files to f until every given version has the required kinds of file. It
// reports false if some are still missing and a node that is up did not respond.
func (f *facts) locate(ctx context.Context, versions []string, files resolve.Files) bool {
	available := f.available()
	enough := func(theirs resolve.Inventory) bool {
		return !slices.ContainsFunc(versions, func(v string) bool { return (available[v]|theirs[v])&files != files })
	}
	if enough(nil) {
		return true
	}
	theirs, complete := f.Regions.Locate(ctx, f.path, enough)
	f.cached.Merge(theirs)
	return complete
}
