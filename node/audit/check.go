package audit

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/verify"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	maxInfoSize   = 1 << 20          // maximum bytes read from a .info file
	refsCacheSize = 8                // maximum number of repositories whose Git tags are cached during a round
	refsTTL       = 10 * time.Minute // how long cached tags are used
)

// verdict is the result of checking a version. Its values are metric labels.
type verdict string

const (
	same         verdict = "same"
	exists       verdict = "there"    // the version exists, but the cached or the upstream commit is unknown
	inconclusive verdict = "untold"   // no source has information about the version
	moved        verdict = "moved"    // the version resolves to a different commit
	vanished     verdict = "vanished" // the version no longer exists upstream
	notCached    verdict = "gone"     // the version is no longer cached
	failed       verdict = "trouble"  // upstream or the cached .info could not be read
	restored     verdict = "restored" // an event rather than a check result: a finding was closed
)

// origin is the Origin field that the go command writes to a .info file.
type origin struct{ VCS, URL, Ref, Hash string }

// upstreamReply is the upstream state of a version. source is empty if no source had information.
type upstreamReply struct {
	absent       bool
	hash         string // commit hash; empty if not reported
	source, text string
}

type round struct {
	*Auditor

	options   cacheapi.Options
	pause     time.Duration
	noRequest bool // the last check made no upstream request
	refs      map[repository]refs
}

type refs struct {
	commits map[string]string
	err     error
	at      time.Time
}

func (a *Auditor) newRound(pause time.Duration, o cacheapi.Options) *round {
	return &round{Auditor: a, options: o, pause: pause, refs: map[repository]refs{}}
}

func (r *round) throttle(ctx context.Context) {
	if !r.noRequest {
		_ = work.Sleep(ctx, r.pause)
	}
}

// check audits one version and records the result. The error is non-nil only if the check failed.
func (r *round) check(ctx context.Context, name string) (verdict, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	r.noRequest = true
	v, err := r.compare(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
		v, err = notCached, nil
	}
	if v != failed && v != notCached {
		r.markChecked(time.Now(), name)
	}
	r.metrics.checks.WithLabelValues(string(v)).Inc()
	return v, err
}

func (r *round) markChecked(at time.Time, name string) {
	if err := r.cfg.Disk.Audited(at, name); err != nil {
		r.log.Warn("failed to save audit time", "key", name, "err", err)
	}
}

func (r *round) compare(ctx context.Context, name string) (verdict, error) {
	t, err := target.Parse(name)
	if err != nil {
		return notCached, nil //nolint:nilerr // not a file that ringmod stored
	}
	cached, err := r.cachedOrigin(ctx, name)
	if err != nil {
		return failed, err
	}
	return r.compareOrigin(ctx, t, cached)
}

// CheckTag immediately audits the version of a .info file with the given content, which need not be on disk yet.
func (a *Auditor) CheckTag(ctx context.Context, info target.Target, data []byte) error {
	cached, err := readOrigin(bytes.NewReader(data))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	_, err = a.newRound(0, cacheapi.Options{}).compareOrigin(ctx, info, cached)
	return err
}

// compareOrigin compares the origin in the cached .info t with upstream, and records the result.
func (r *round) compareOrigin(ctx context.Context, t target.Target, cached origin) (verdict, error) {
	if cached.VCS == verify.Published { // added by 'ringmod publish', so there is no upstream to compare with
		return same, nil
	}
	reply, err := r.queryUpstream(ctx, t, cached)
	if err != nil {
		return failed, err
	}
	v := verdictOf(cached, reply)
	if isLastCopy := v == moved || v == vanished; isLastCopy && r.cfg.Keep != nil {
		err = r.cfg.Keep(ctx, t)
	}
	if err = errors.Join(err, r.record(ctx, t, v, cached, reply)); err != nil {
		return failed, err
	}
	return v, nil
}

func verdictOf(cached origin, reply upstreamReply) verdict {
	switch {
	case reply.absent:
		return vanished
	case reply.source == "":
		return inconclusive
	case reply.hash == "" || cached.Hash == "":
		return exists
	case reply.hash == cached.Hash:
		return same
	default:
		return moved
	}
}

// cachedOrigin returns the origin in a cached .info file, without marking it as recently used.
func (a *Auditor) cachedOrigin(ctx context.Context, name string) (origin, error) {
	obj, err := a.cfg.Disk.Open(ctx, name)
	if err != nil {
		return origin{}, err
	}
	defer obj.File.Close()
	return readOrigin(obj.File)
}

func readOrigin(from io.Reader) (origin, error) {
	data, err := io.ReadAll(io.LimitReader(from, maxInfoSize))
	if err != nil {
		return origin{}, err
	}
	var info struct{ Origin origin }
	if err := json.Unmarshal(data, &info); err != nil {
		return origin{}, &cacheapi.Error{Reason: cacheapi.Broken, Text: "the .info file is not valid JSON", Err: err}
	}
	return info.Origin, nil
}

func (r *round) queryUpstream(ctx context.Context, t target.Target, cached origin) (upstreamReply, error) {
	resp, vcs, err := r.cfg.Source.FetchListed(ctx, t, r.options)
	r.noRequest = vcs && err == nil
	switch {
	case vcs:
		return r.queryRepository(ctx, t, cached, err)
	case isAbsent(err):
		return absentReply(err), nil
	case err != nil:
		return upstreamReply{}, err
	}
	defer resp.Body.Close()
	current, err := readOrigin(resp.Body)
	return upstreamReply{hash: current.Hash, source: resp.Source}, err
}

// queryRepository looks up a version's tag in its Git repository. proxyErr is the error, if any, of
// the upstream sources that were tried before version control.
func (r *round) queryRepository(ctx context.Context, t target.Target, cached origin, proxyErr error) (upstreamReply, error) {
	if proxyErr != nil && !isAbsent(proxyErr) {
		return upstreamReply{}, proxyErr
	}
	if cached.VCS != "git" || !strings.HasPrefix(cached.Ref, "refs/tags/") {
		return upstreamReply{}, nil
	}
	tags := r.tagsOf(ctx, t.Path, cached.URL)
	switch hash, ok := tags.commits[cached.Ref]; {
	case errors.Is(tags.err, upstream.ErrRefused): // the repository was not contacted
		return upstreamReply{}, nil
	case isAbsent(tags.err):
		return absentReply(tags.err), nil
	case errors.Is(tags.err, hostlimit.ErrDisallowed): // robots.txt forbids the request, so an early retry is pointless
		return upstreamReply{}, nil
	case tags.err != nil:
		return upstreamReply{}, tags.err
	case !ok:
		return upstreamReply{absent: true, source: cached.URL, text: "there is no tag " + strings.TrimPrefix(cached.Ref, "refs/tags/")}, nil
	default:
		return upstreamReply{hash: hash, source: cached.URL}, nil
	}
}

// repository identifies a list of tags. Public and private modules have different access to one URL.
type repository struct {
	url     string
	private bool
}

// tagsOf returns a repository's tags, cached so that one request covers all its versions.
func (r *round) tagsOf(ctx context.Context, path, url string) refs {
	key := repository{url: url, private: r.cfg.Private.Contains(path)}
	known, ok := r.refs[key]
	if ok && time.Since(known.at) < refsTTL {
		return known
	}
	r.noRequest = false
	if len(r.refs) >= refsCacheSize {
		clear(r.refs)
	}
	known.commits, known.err = r.cfg.Source.Refs(ctx, path, url, r.options)
	known.at = time.Now()
	if ctx.Err() == nil {
		r.refs[key] = known
	}
	return known
}

func isAbsent(err error) bool { return cacheapi.ReasonOf(err).Missing() }

func absentReply(err error) upstreamReply {
	s := upstreamReply{absent: true, source: "upstream", text: err.Error()}
	if e, ok := errors.AsType[*cacheapi.Error](err); ok {
		s.text = e.Text
		s.source = cmp.Or(e.Source, s.source)
	}
	return s
}
