package impact

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/store/table/changes"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	separator       = "/@v/" // follows the escaped module path in the name of an object
	batchSize       = 500    // entries per message
	progressObjects = 1024   // between reports of progress
	// maxWalked is the number of objects up to which a query walks the store while the table of dependents
	// is being built. With more, that can take minutes, so the result is partial instead.
	maxWalked = 100_000
	// heartbeatInterval is how often a node that is scanning sends an empty batch.
	heartbeatInterval = catalog.NodeTimeout / 5
)

// ScanRequirements implements [ringmodv1.ImpactServiceServer].
func (s *Service) ScanRequirements(req *ringmodv1.ScanRequirementsRequest, stream grpc.ServerStreamingServer[ringmodv1.ScanRequirementsResponse]) error {
	sent := time.Now()
	all, err := s.scan(stream.Context(), req, func() {
		if time.Since(sent) >= heartbeatInterval {
			_ = stream.Send(&ringmodv1.ScanRequirementsResponse{}) // a failure ends the context
			sent = time.Now()
		}
	})
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	if all.GetRebuilding() {
		if err := stream.Send(&ringmodv1.ScanRequirementsResponse{Rebuilding: true}); err != nil {
			return err
		}
	}
	for batch := range slices.Chunk(all.GetRequirements(), batchSize) {
		if err := stream.Send(&ringmodv1.ScanRequirementsResponse{Requirements: batch}); err != nil {
			return err
		}
	}
	for batch := range slices.Chunk(all.GetNewest(), batchSize) {
		if err := stream.Send(&ringmodv1.ScanRequirementsResponse{Newest: batch}); err != nil {
			return err
		}
	}
	return nil
}

// scan returns the requirements in this node's go.mod files. It includes requirements of purged
// versions, because their dependents are the modules that a purge breaks. It calls progress for each module and file.
func (s *Service) scan(ctx context.Context, req *ringmodv1.ScanRequirementsRequest, progress func()) (*ringmodv1.ScanRequirementsResponse, error) {
	v := viewer.FromProto(req.GetViewer())
	wanted := make(map[module.Version]bool)
	for _, m := range req.GetModules() {
		if v.CanRead(m.GetPath()) {
			wanted[fromProto(m)] = true
		}
	}
	mention := ""
	if len(req.GetModules()) == 1 {
		mention = req.GetModules()[0].GetPath()
	}
	resp, isWhole := &ringmodv1.ScanRequirementsResponse{}, table.WatchObjects(s.cfg.Tables)
	from, remaining := fromProto(req.GetFrom()), int(req.GetLimit())
	if !req.GetAllVersions() {
		remaining = int(req.GetMaxDependents())
	}
	matches := make(map[*directive]bool) // go.mod files share most directives
	prefixes, err := s.prefixesFor(ctx, req, progress)
	// Older callers, which do not set MaxDependents, would take a partial result for a complete one.
	if errors.Is(err, changes.ErrBehind) && req.GetMaxDependents() > 0 {
		resp.Rebuilding = true
	} else if err != nil {
		return nil, err
	}
	w := moduleWalk{prefixes: prefixes, viewer: v, private: s.cfg.Private.Patterns(), progress: progress}
	err = s.eachPrivate(ctx, w, func(path string, files []modFile) (bool, error) {
		if comparePaths(path, from.Path) < 0 {
			return true, nil
		}
		if req.GetAllVersions() {
			files = slices.DeleteFunc(files, func(f modFile) bool { return path == from.Path && resolve.Compare(f.version, from.Version) < 0 })
			slices.SortFunc(files, func(a, b modFile) int { return resolve.Compare(a.version, b.version) })
		} else {
			files = []modFile{newestOf(files)}
			resp.Newest = append(resp.Newest, &ringmodv1.ModuleVersion{Path: path, Version: files[0].version})
		}
		for _, f := range files {
			progress()
			directives, err := s.files.directives(ctx, f, mention)
			if errors.Is(err, fs.ErrNotExist) { // evicted during the scan
				continue
			} else if err != nil {
				return false, err
			}
			before := len(resp.GetRequirements())
			for _, d := range directives {
				match, ok := matches[d]
				if !ok {
					match = wanted[d.requires] || wanted[module.Version{Path: d.requires.Path}]
					if len(matches) < 1<<16 {
						matches[d] = match
					}
				}
				if match {
					resp.Requirements = append(resp.Requirements, d.proto(module.Version{Path: path, Version: f.version}, v))
				}
			}
			if len(resp.GetRequirements()) > before {
				if remaining--; remaining == 0 {
					return false, nil
				}
			}
		}
		return true, nil
	})
	resp.Rebuilding = resp.GetRebuilding() || !isWhole()
	return resp, err
}

// prefixesFor returns the sorted prefixes of the objects that a scan has to examine. With
// changes.ErrBehind, some are missing.
func (s *Service) prefixesFor(ctx context.Context, req *ringmodv1.ScanRequirementsRequest, progress func()) (prefixes []string, err error) {
	paths := sliceutil.Map(req.GetModules(), (*ringmodv1.ModuleVersion).GetPath)
	switch {
	case len(req.GetDependents()) > 0:
		prefixes = sliceutil.Map(req.GetDependents(), indexPrefix)
		slices.Sort(prefixes)
		return slices.Compact(prefixes), nil
	case !req.GetAllVersions() && !req.GetPartialNewest():
		return []string{""}, nil
	}
	first := ""
	if from := req.GetFrom().GetPath(); from != "" {
		first = indexPrefix(from)
	}
	prefixes, err = s.candidates(ctx, slices.Compact(paths), first, progress)
	if errors.Is(err, changes.ErrBehind) && s.cfg.Tables.Stats().Objects <= maxWalked {
		return []string{""}, nil
	}
	return prefixes, err
}

// modFile is a stored go.mod file.
type modFile struct {
	name, version string
	digest        digest
}

func newestOf(files []modFile) modFile {
	return slices.MaxFunc(files, func(a, b modFile) int { return resolve.CompareLatest(a.version, b.version) })
}

// moduleWalk selects the modules that eachPrivate visits.
type moduleWalk struct {
	prefixes   []string // of object names; sorted
	viewer     viewer.Viewer
	private    privacy.Patterns
	withPurged bool
	progress   func()
}

// eachPrivate visits the go.mod files of each private module that w selects, in the order
// of comparePaths, until visit returns false or an error. visit may modify files but not retain it.
func (s *Service) eachPrivate(ctx context.Context, w moduleWalk, visit func(path string, files []modFile) (bool, error)) error {
	var (
		escaped, path     string
		readable, private bool
		files             []modFile
		more              = true
		failure           error
		visited           int
	)
	flush := func() {
		if len(files) > 0 && !private {
			private, failure = s.published(ctx, files)
		}
		if len(files) > 0 && private {
			more, failure = visit(path, files)
		}
		files, more = files[:0], more && failure == nil
	}
	add := func(e store.Entry) bool {
		if visited++; visited%progressObjects == 0 { // checksum records can be millions of objects without a module
			w.progress()
		}
		stem, ok := strings.CutSuffix(e.Name, ".mod")
		if !ok {
			return true
		}
		prefix, escapedVersion, ok := strings.Cut(stem, separator)
		if !ok {
			return true
		}
		if prefix != escaped {
			w.progress()
			flush()
			if !more {
				return false
			}
			var err error
			path, err = module.UnescapePath(prefix)
			escaped, readable, private = prefix, err == nil && w.viewer.CanRead(path), w.private.Match(path)
		}
		// A version that is in a checksum database is public.
		if !readable || !private && e.Verified {
			return true
		}
		version, err := module.UnescapeVersion(escapedVersion)
		if err == nil && (w.withPurged || s.cfg.Purges.CheckVersion(module.Version{Path: path, Version: version}) == nil) {
			files = append(files, modFile{name: e.Name, version: version, digest: digest(e.SHA256[:])})
		}
		return true
	}
	for i := 0; i < len(w.prefixes) && more; i++ {
		w.progress()
		if err := s.cfg.Objects.Walk(ctx, w.prefixes[i], add); err != nil {
			return err
		}
	}
	if more {
		flush()
	}
	return failure
}

// published reports whether the newest of a module's files was published to the cluster.
func (s *Service) published(ctx context.Context, files []modFile) (bool, error) {
	published, err := s.files.published(ctx, strings.TrimSuffix(newestOf(files).name, "mod")+"info")
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return published, err
}
