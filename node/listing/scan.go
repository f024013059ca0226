package listing

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/catalog/usage"
	"github.com/ringmod/ringmod/internal/modules/resolve"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/node/archiver"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// scanTime is how long a node searches before it returns its position, so that a long search
	// is not mistaken for a hung node.
	scanTime = catalog.NodeTimeout / 5
	// maxBytes ends a response that has many readers.
	maxBytes = 1 << 20
	// The number of modules whose files are read in one transaction grows from minBatch to maxBatch.
	minBatch, maxBatch = 2, 16
	// detailBatch is the number of versions whose licenses and times are read together.
	detailBatch = 64

	retention = usage.Retention
	// purgeDuration is how long a purge of a release up to 0.9.0 blocked a version.
	purgeDuration = 30 * 24 * time.Hour
)

// scanner reads this node's part of one page.
type scanner struct {
	*Service
	*filter

	after    position
	pending  []string // sorted
	archived *buffered
	uses     *usage.Store

	oldestArchived int64 // see ScanInventoryResponse
}

// ScanInventory implements ringmodv1.InventoryServiceServer.
func (s *Service) ScanInventory(ctx context.Context, req *ringmodv1.ScanInventoryRequest) (*ringmodv1.ScanInventoryResponse, error) {
	db := s.cfg.Disk.Tables()
	damage := func() table.Damage {
		return max(db.Damage(table.Objects), db.Damage(usage.Table), db.Damage(archiver.ContentsTable))
	}
	for ctx.Err() == nil {
		// A scan states what is complete before it reads, so one that finds damage is repeated.
		before := damage()
		if resp, err := s.scanOnce(ctx, req); err != nil || damage() == before {
			return resp, err
		}
	}
	return nil, ctx.Err()
}

func (s *Service) scanOnce(ctx context.Context, req *ringmodv1.ScanInventoryRequest) (*ringmodv1.ScanInventoryResponse, error) {
	f, err := newFilter(req, s.cfg.Private)
	if err != nil {
		return nil, err
	}
	resp := &ringmodv1.ScanInventoryResponse{Archive: s.cfg.ArchiveURL, ArchiveListed: s.cfg.Archive != nil && s.cfg.Archive.Sync()}
	// The ledger is read before the records, so that it claims none that arrive later.
	if s.cfg.Downloads != nil && needsRecords(req.GetQuery()) {
		resp.Ledger, resp.RecordsRefused = s.cfg.Downloads.Ledger(), s.cfg.Downloads.Refusing()
		if req.GetAcceptClaims() {
			resp.Ledger, resp.Claims = usage.PackLedger(resp.GetLedger())
		}
	}
	db := s.cfg.Disk.Tables()
	resp.Rebuilding = db.Stats().Rebuilding
	// Pending writes are read before the disk, so that none is missed on its way there.
	sc := &scanner{Service: s, filter: f, pending: s.cfg.Pending.Names(""), archived: &buffered{DB: db}, uses: usage.NewStore(&buffered{DB: db})}
	sc.pending = slices.DeleteFunc(sc.pending, func(name string) bool { return !strings.Contains(name, separator) })
	slices.Sort(sc.pending)
	sc.after, _ = positionOf(req.GetAfter().GetModule(), req.GetAfter().GetVersion())
	limit := min(max(int(req.GetQuery().GetPageSize()), 1), catalog.MaxPageSize+1)
	through, err := sc.scan(ctx, resp, limit)
	if err != nil {
		return nil, err
	}
	resp.Through = through.proto()
	if resp.GetLedger() != nil {
		resp.OldestArchived = sc.oldestArchived
	}
	if f.downloads {
		return resp, nil
	}
	return resp, s.addDetails(resp, req.GetLicenses() && s.cfg.Licenses != nil)
}

// addDetails adds the facts that take a lookup per version. On a slow disk, it shortens the response.
func (s *Service) addDetails(resp *ringmodv1.ScanInventoryResponse, licenses bool) error {
	start, done := time.Now(), 0
	for batch := range slices.Chunk(resp.GetVersions(), detailBatch) {
		if done > 0 && time.Since(start) >= s.scanTime {
			last := resp.GetVersions()[done-1]
			resp.Versions, resp.Through = resp.GetVersions()[:done], &ringmodv1.InventoryPosition{Module: last.GetModule(), Version: last.GetVersion()}
			break
		}
		for _, v := range batch {
			if licenses && v.GetReplicas() > 0 {
				v.Licenses = s.cfg.Licenses(moduleVersion(v))
			} else if licenses && v.GetArchived() && s.cfg.ArchivedLicenses != nil {
				v.Licenses = s.cfg.ArchivedLicenses(moduleVersion(v))
			}
		}
		if err := s.setFirstSeen(batch); err != nil {
			return err
		}
		done += len(batch)
	}
	return nil
}

// scan adds up to limit versions to resp. It returns where it stopped, or the zero position at the end.
func (s *scanner) scan(ctx context.Context, resp *ringmodv1.ScanInventoryResponse, limit int) (position, error) {
	next, from, start, size := s.modules(ctx), s.after.dir, time.Now(), 0
	if from != "" && s.after.version == "" {
		from = pastDir(from)
	}
	for batchSize := s.minBatch; ; batchSize = min(2*batchSize, maxBatch) {
		batch, last, rest, err := s.nextBatch(next, from, batchSize)
		if err != nil {
			return position{}, err
		}
		from = rest
		escaped := sliceutil.Map(batch, func(m position) string { return strings.TrimSuffix(m.dir, separator) })
		stored, err := s.cfg.Disk.Versions(limit, escaped...)
		if err != nil {
			return position{}, err
		}
		for i, m := range batch {
			if len(stored) == 0 {
				if stored, err = s.cfg.Disk.Versions(limit, escaped[i:]...); err != nil {
					return position{}, err
				}
			}
			versions, err := s.module(m, stored[0])
			stored = stored[1:]
			if err != nil {
				return position{}, err
			}
			for _, v := range versions {
				resp.Versions = append(resp.Versions, v)
				if size += proto.Size(v); len(resp.GetVersions()) == limit || size > maxBytes {
					return position{m.path, m.dir, v.GetVersion()}, nil
				}
			}
			if i+1 < len(batch) && time.Since(start) >= s.scanTime {
				return m, nil
			}
		}
		if rest == "" || ctx.Err() != nil {
			return position{}, ctx.Err()
		}
		if last.path != "" && time.Since(start) >= s.scanTime {
			return last, nil
		}
	}
}

// nextBatch returns up to size selected modules from a key on, the last module that it has examined, and the key at
// which to continue, which is empty at the end.
func (s *scanner) nextBatch(next source, from string, size int) (batch []position, last position, rest string, err error) {
	for examined := 0; len(batch) < size && examined < readAhead; examined++ {
		dir, err := next(from)
		if err != nil || dir == "" {
			return batch, last, "", err
		}
		from = pastDir(dir)
		escaped := strings.TrimSuffix(dir, separator)
		// Unescaping validates the path, which costs more than all else in a search. The last module is the position.
		if examined+1 < readAhead && !s.search.Match(strings.ReplaceAll(escaped, "!", "")) {
			continue
		}
		modulePath, err := module.UnescapePath(escaped)
		if err != nil {
			continue
		}
		last = position{path: modulePath, dir: dir}
		if ok, err := s.selects(last); err != nil {
			return nil, position{}, "", err
		} else if ok {
			batch = append(batch, last)
		}
	}
	return batch, last, from, nil
}

// selects reports whether the query covers a module. A module with a published version counts as private.
func (s *scanner) selects(m position) (bool, error) {
	if ok := s.matchModule(m.path); !ok || s.private.Match(m.path) {
		return ok, nil
	}
	return s.isPublished(m)
}

func (s *scanner) isPublished(m position) (bool, error) {
	archived := versionSet{}
	err := s.addArchived(m, archived)
	return slices.ContainsFunc(slices.Collect(maps.Values(archived)), (*ringmodv1.InventoryVersion).GetPublished), err
}

// module returns the matching versions of a module, in order.
func (s *scanner) module(m position, stored []store.Version) ([]*ringmodv1.InventoryVersion, error) {
	found := make(versionSet, len(stored))
	for _, each := range stored {
		v := found.escaped(each.Version)
		v.Cached, v.FirstSeen, v.InUse = true, timestamppb.New(each.Stored), s.usedBeforeRecording(each)
		if !each.Used.IsZero() {
			v.LastUsed = timestamppb.New(each.Used)
		}
		if !each.ZipStored.IsZero() {
			v.Size, v.Replicas = uint32(each.ZipSize), 1
		}
	}
	s.addPending(m, found)
	if err := s.addUses(m, found); err != nil {
		return nil, err
	}
	if err := s.addArchived(m, found); err != nil {
		return nil, err
	}
	private := s.cfg.Private.Contains(m.path)
	maps.DeleteFunc(found, func(version string, v *ringmodv1.InventoryVersion) bool {
		v.Module, v.Private = m.path, private
		name := module.Version{Path: m.path, Version: version}
		isSelected := (!s.inUse || v.GetInUse()) && s.matchVersion(name) && s.matchReader(v)
		if version == "" || !isSelected || s.after.compare(position{m.path, m.dir, version}) >= 0 {
			return true
		}
		v.Purged = s.isPurged(name, v)
		return v.GetPurged() && (!s.downloads || !v.GetInUse())
	})
	return slices.SortedFunc(maps.Values(found), func(a, b *ringmodv1.InventoryVersion) int {
		return resolve.Compare(a.GetVersion(), b.GetVersion())
	}), nil
}

// isPurged reports whether a version is purged. Download records outlive a purge, so a version
// stays purged after that has expired, until a client downloads it again.
func (s *Service) isPurged(m module.Version, v *ringmodv1.InventoryVersion) bool {
	if s.cfg.Purges.CheckVersion(m) != nil {
		return true
	}
	if v.GetReplicas() > 0 || v.GetArchived() {
		return false
	}
	last := s.cfg.Purges.Ordered(m)
	storedAgain := v.GetCached() && last.Before(v.GetFirstSeen().AsTime()) // an older file is a go.mod that the purge spared
	return !storedAgain && !last.Before(v.GetLastUsed().AsTime()) && time.Since(last) >= purgeDuration
}

// usedBeforeRecording reports whether a zip may have been downloaded within the retention period
// but before this node recorded downloads. The download that filled the cache left no other trace
// than the zip itself, so every zip from that time counts.
func (s *Service) usedBeforeRecording(v store.Version) bool {
	if v.ZipStored.IsZero() || !v.ZipStored.Before(s.recordingSince) {
		return false
	}
	return time.Since(s.recordingSince) < retention && (time.Since(v.ZipStored) < retention || time.Since(v.Used) < retention)
}

func (s *scanner) addPending(m position, found versionSet) {
	i, _ := slices.BinarySearch(s.pending, m.dir)
	for ; i < len(s.pending) && strings.HasPrefix(s.pending[i], m.dir); i++ {
		name := s.pending[i]
		ext := path.Ext(name)
		if ext != ".zip" && ext != ".mod" && ext != ".info" {
			continue
		}
		v := found.escaped(name[len(m.dir) : len(name)-len(ext)])
		v.Cached, v.FirstSeen = true, earlier(v.GetFirstSeen(), timestamppb.Now())
		if ext == ".zip" {
			data, _, _ := s.cfg.Pending.Pending(name)
			v.Size, v.Replicas = max(v.GetSize(), uint32(len(data))), 1
		}
	}
}

func (s *scanner) addUses(m position, found versionSet) error {
	uses, err := s.uses.Module(m.path)
	for _, use := range uses {
		v := found.get(use.Version)
		v.InUse, v.LastUsed = true, later(v.GetLastUsed(), timestamppb.New(use.Day))
		if s.readers {
			v.Readers = append(v.Readers, &ringmodv1.Reader{Name: use.Reader, LastDay: use.Day.Format(time.DateOnly)})
		}
	}
	return err
}

func (s *scanner) addArchived(m position, found versionSet) error {
	for from := m.dir; s.cfg.Archive != nil && strings.HasPrefix(from, m.dir); {
		rows, next, err := s.archived.Scan(archiver.ContentsTable, from, readAhead)
		if err != nil {
			return err
		}
		for _, row := range rows {
			escaped, ok := strings.CutPrefix(row.Key, m.dir)
			if !ok {
				return nil
			}
			version, _ := module.UnescapeVersion(escaped) // empty if invalid
			if a, ok := s.cfg.Archive.Decode(module.Version{Path: m.path, Version: version}, row.Value); ok {
				v := found.get(version)
				v.Archived, v.Published, v.Size = true, a.Published, max(v.GetSize(), uint32(a.ZipSize))
				v.FirstSeen = earlier(v.GetFirstSeen(), timestamppb.New(a.Modified))
				if t := a.Modified.Unix(); a.ZipSize > 0 {
					s.oldestArchived = min(t, cmp.Or(s.oldestArchived, t))
				}
			}
		}
		from = next
	}
	return nil
}

// setFirstSeen replaces the times of files by those of the module index, where it has them.
func (s *Service) setFirstSeen(versions []*ringmodv1.InventoryVersion) error {
	names := sliceutil.Map(versions, nameOf)
	times, err := s.cfg.Disk.FirstTimes(names...)
	for i, t := range times {
		if t != 0 {
			versions[i].FirstSeen = timestamppb.New(time.UnixMicro(t))
		}
	}
	return err
}

func nameOf(v *ringmodv1.InventoryVersion) string { return v.GetModule() + "@" + v.GetVersion() }

// versionSet collects the versions of one module. Invalid versions share the empty key.
type versionSet map[string]*ringmodv1.InventoryVersion

func (s versionSet) get(version string) *ringmodv1.InventoryVersion {
	v := s[version]
	if v == nil {
		v = &ringmodv1.InventoryVersion{Version: version}
		s[version] = v
	}
	return v
}

func (s versionSet) escaped(version string) *ringmodv1.InventoryVersion {
	if strings.Contains(version, "!") {
		version, _ = module.UnescapeVersion(version)
	}
	return s.get(version)
}
