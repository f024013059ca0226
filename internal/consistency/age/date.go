package age

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/consistency/recordlog"
	"github.com/ringmod/ringmod/internal/modules/content"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/queuing"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxVersions = recordlog.MaxVersions
	listLookups = 32 // concurrent lookups for one list
	nodeLookups = 64 // for all lists
	// maxFailures is the number of failed lookups after which a list starts no more.
	maxFailures = 16
	// pendingAfter is how long a call waits for its result. Short calls let gateways detect a hung node.
	pendingAfter = 2 * time.Second
	// exactGap is the distance between two observations below which stored zips add no useful evidence.
	exactGap = recordlog.Instant(2 * time.Hour)
	day      = recordlog.Instant(24 * time.Hour)
)

// record is the part of a checksum record that dates it. The zero record means that there is none.
type record struct {
	id, size int64 // its number, and the size of a signed tree that contains it
	h1       string
}

func (r record) exists() bool { return r.size > 0 }

// Ages implements ringmodv1.AgeServiceServer.
func (s *Service) Ages(ctx context.Context, req *ringmodv1.AgesRequest) (*ringmodv1.AgesResponse, error) {
	if len(req.GetVersions()) > maxVersions {
		return nil, status.Errorf(codes.InvalidArgument, "at most %d versions are allowed per request", maxVersions)
	}
	s.cfg.Log.MarkUsed()
	ctx, _ = queuing.Start(ctx, queuing.Client(req.GetClient()), nil)
	f := s.flights.join(ctx, req, func(ctx context.Context) ([]*ringmodv1.VersionAge, error) { return s.date(ctx, req) })
	select {
	case <-f.done:
		if f.err != nil {
			return nil, wire.Status(f.err)
		}
		return &ringmodv1.AgesResponse{Ages: f.value}, nil
	case <-time.After(pendingAfter):
		return &ringmodv1.AgesResponse{Pending: true, Queued: f.op.IsQueued()}, nil
	case <-ctx.Done():
		return nil, wire.Status(ctx.Err())
	}
}

// date collects the evidence for req and returns the ages.
func (s *Service) date(ctx context.Context, req *ringmodv1.AgesRequest) ([]*ringmodv1.VersionAge, error) {
	if err := s.cfg.Log.AwaitReady(ctx); err != nil {
		return nil, err
	}
	versions := versionsOf(req.GetModule(), req.GetVersions())
	records := make([]record, len(versions))
	var err error
	switch public := s.cfg.Database != nil && !req.GetPrivate() && !s.cfg.Private.Contains(req.GetModule()); {
	case public:
		err = s.each(ctx, len(versions), func(i int) (err error) {
			records[i], err = s.lookup(ctx, versions[i], req)
			return err
		})
	case req.GetDownload():
		err = s.each(ctx, len(versions), func(i int) (err error) {
			records[i].h1, err = s.zipHash(ctx, versions[i], req)
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	if err := s.sight(ctx, req.GetModule(), versions, records); err != nil {
		return nil, err
	}
	ages, err := s.agesOf(versions, records)
	recent := s.cfg.Log.Now().Add(-2 * recordlog.FlushWait)
	if slices.ContainsFunc(ages, func(a *ringmodv1.VersionAge) bool { return a.GetSighted() || a.GetSince().AsTime().After(recent) }) {
		s.cfg.Log.AwaitFlush(ctx) // so that the other nodes return the same date
		return s.agesOf(versions, records)
	}
	return ages, err
}

// each calls do for 0 to n-1 with bounded concurrency, and returns the first error. The calls have
// normal priority, because a client waits for them. A single call never queues behind lists.
func (s *Service) each(ctx context.Context, n int, do func(i int) error) error {
	if n == 1 {
		return do(0)
	}
	var failures atomic.Int32
	var calls errgroup.Group
	calls.SetLimit(listLookups)
	more, stop := context.WithCancel(ctx)
	defer stop()
	for i := 0; i < n && more.Err() == nil; i++ {
		calls.Go(func() (err error) {
			if !work.Send(more, s.slots, struct{}{}) {
				return nil
			}
			defer func() { <-s.slots }()
			defer func() {
				if err != nil && failures.Add(1) >= maxFailures {
					stop()
				}
			}()
			defer work.Recover(ctx, s.cfg.Logger, "dating a version", &err)
			return do(i)
		})
	}
	return cmp.Or(calls.Wait(), ctx.Err())
}

// lookup returns the record of m, and makes sure that an observation covers it.
func (s *Service) lookup(ctx context.Context, m module.Version, req *ringmodv1.AgesRequest) (record, error) {
	r, ok := s.records.Get(m)
	if !ok {
		var err error
		if r, err = s.fetchRecord(ctx, m, req); err != nil || !r.exists() {
			return record{}, err
		}
		s.records.Add(m, r)
	}
	since, _ := s.cfg.Log.Logged(r.id)
	if since == 0 || since > recordlog.InstantOf(s.cfg.Log.Now()) {
		s.cfg.Log.ObserveNow(r.size)
	}
	return r, nil
}

func (s *Service) fetchRecord(ctx context.Context, m module.Version, req *ringmodv1.AgesRequest) (r record, err error) {
	t, err := target.ForLookup(s.cfg.Database.Name(), m)
	if err != nil {
		return r, nil //nolint:nilerr // an invalid version has no record
	}
	obj, err := s.get(ctx, t, req)
	data, err := cacheapi.ReadAtMost(obj, err, cacheapi.MaxText)
	if cacheapi.ReasonOf(err).Absent() {
		return r, nil
	}
	if err == nil {
		r.id, r.size, r.h1, err = s.cfg.Database.Position(m, data)
	}
	return r, err
}

// zipHash returns the hash of the zip that a client would receive, or "" if it is not cached and
// must not be fetched.
func (s *Service) zipHash(ctx context.Context, m module.Version, req *ringmodv1.AgesRequest) (string, error) {
	t, err := target.ForVersion(m, target.Zip)
	if err != nil {
		return "", nil // an invalid version has no zip
	}
	obj, err := s.get(ctx, t, req)
	if req.GetCachedOnly() && cacheapi.ReasonOf(err) == cacheapi.NotCached {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer obj.Body.Close()
	if obj.H1 == "" {
		return "", &cacheapi.Error{Reason: cacheapi.Internal, Text: "the hash of " + t.Describe() + " is unknown"}
	}
	return obj.H1, nil
}

func (s *Service) get(ctx context.Context, t target.Target, req *ringmodv1.AgesRequest) (*cacheapi.Object, error) {
	if !req.GetCachedOnly() {
		return s.cfg.Get(ctx, cacheapi.Request{Target: t, Purpose: wire.AgesPurposeOf(req), Whole: true})
	}
	obj, err := s.cfg.Get(ctx, cacheapi.Request{Target: t, Whole: true, Mode: cacheapi.OnlyIfCached})
	if cacheapi.ReasonOf(err) == cacheapi.NotCached {
		if theirs, err := s.cfg.Peek(ctx, t); err == nil {
			return theirs, nil
		}
	}
	return obj, err
}

// sight adds sightings for the versions that no tree dates exactly, from the zips that nodes store
// and from those that were just fetched.
func (s *Service) sight(ctx context.Context, path string, versions []module.Version, records []record) error {
	rows, err := s.cfg.Log.Zips(versions)
	if err != nil {
		return err
	}
	now := recordlog.InstantOf(s.cfg.Log.Now())
	wanted := make(map[string]record)
	var names []string
	for i, m := range versions {
		r := records[i]
		since, notBefore := s.cfg.Log.Logged(r.id)
		seen := rows[i].FirstSeen(r.h1)
		datedByTree := r.exists() && (r.h1 == "" || since-notBefore < exactGap)
		sighted := r.h1 != "" && seen != 0 && seen <= now
		if datedByTree || sighted {
			continue
		}
		wanted[m.Version] = r
		names = append(names, m.Version)
	}
	if len(names) == 0 {
		return nil
	}
	var found []recordlog.Sighting
	for _, zip := range s.cfg.Log.StoredZips(ctx, path, names) {
		r, ok := wanted[zip.Key.EncodeVersion()]
		since, notBefore := s.cfg.Log.Logged(r.id)
		// A zip is stored after its record is logged, so a much earlier time is from a slow clock.
		improvesDate := zip.H1 == r.h1 && zip.Time < since && zip.Time > notBefore-day
		if ok && (!r.exists() || improvesDate) {
			found = append(found, zip)
		}
	}
	for version, r := range wanted {
		if !r.exists() && r.h1 != "" {
			found = append(found, recordlog.Sighting{Key: content.ZipKey(module.Version{Path: path, Version: version}), H1: r.h1, Time: now})
		}
	}
	return s.cfg.Log.Add(found)
}

func (s *Service) agesOf(versions []module.Version, records []record) ([]*ringmodv1.VersionAge, error) {
	rows, err := s.cfg.Log.Zips(versions)
	if err != nil {
		return nil, err
	}
	ages := make([]*ringmodv1.VersionAge, len(versions))
	for i, r := range records {
		var since, notBefore, seen recordlog.Instant
		if r.exists() {
			since, notBefore = s.cfg.Log.Logged(r.id)
		}
		if !r.exists() || r.h1 != "" {
			seen = rows[i].FirstSeen(r.h1)
		}
		sighted := seen != 0 && (since == 0 || seen < since)
		if sighted {
			since = seen
		}
		ages[i] = &ringmodv1.VersionAge{Since: since.Proto(), NotBefore: min(notBefore, since).Proto(), Sighted: sighted, Recorded: r.exists()}
		if !r.exists() {
			ages[i].H1 = r.h1
		}
	}
	return ages, nil
}

func versionsOf(path string, versions []string) []module.Version {
	return sliceutil.Map(versions, func(v string) module.Version { return module.Version{Path: path, Version: v} })
}
