package audit

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/node/polite"
	"github.com/ringmod/ringmod/node/store"
	"github.com/ringmod/ringmod/node/verify"
)

const (
	maxInfoSize   = 1 << 20          // bytes of a .info that are read
	refsCacheSize = 8                // repositories whose tags a round remembers
	refsTTL       = 10 * time.Minute // for which it believes them
)

// verdict is what a look has shown.
type verdict string

const (
	same         verdict = "same"
	exists       verdict = "there"    // it has the version, and does not say which commit that is
	inconclusive verdict = "untold"   // no source could say anything of this version
	moved        verdict = "moved"    // it is another commit
	vanished     verdict = "vanished" // there is no such version
	notCached    verdict = "gone"     // it is not held any more
	failed       verdict = "trouble"  // upstream could not be asked
	restored     verdict = "restored" // of a finding: upstream says what it said before
)

// origin is where a version comes from, as the go command writes it into .info.
type origin struct{ VCS, URL, Ref, Hash string }

// said is what upstream says of a version.
type upstreamReply struct {
	absent       bool
	hash         string // of its commit; "" = not told
	source, text string
}

type round struct {
	*Auditor

	pause     time.Duration
	noRequest bool // the last look has made no request
	refs      map[string]refs
}

// refs are the tags of a repository, or why they could not be had.
type refs struct {
	commits map[string]string
	err     error
	at      time.Time
}

func (a *Auditor) newRound(pause time.Duration) *round {
	return &round{Auditor: a, pause: pause, refs: map[string]refs{}}
}

func (r *round) throttle(ctx context.Context) {
	if !r.noRequest {
		_ = work.Sleep(ctx, r.pause)
	}
}

// look looks at one version and keeps what it finds. The error is that of trouble.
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

// mark keeps when a version was looked at.
func (r *round) markChecked(at time.Time, name string) {
	if err := r.cfg.Disk.Audited(at, name); err != nil {
		r.log.Warn("failed to save audit time", "key", name, "err", err)
	}
}

func (r *round) compare(ctx context.Context, name string) (verdict, error) {
	t, err := target.Parse(name)
	if err != nil {
		return notCached, nil //nolint:nilerr // of another program
	}
	cached, err := r.cachedOrigin(ctx, name)
	if err != nil {
		return failed, err
	}
	if cached.VCS == verify.Published { // upstream never had it
		return same, nil
	}
	reply, err := r.queryUpstream(ctx, t, cached)
	if err != nil {
		return failed, err
	}
	v := verdictOf(cached, reply)
	r.record(ctx, t, v, cached, reply)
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

// held reads what upstream said when the version came.
func (a *Auditor) cachedOrigin(ctx context.Context, name string) (origin, error) {
	obj, err := a.cfg.Disk.Open(store.Unused(ctx), name)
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
		return origin{}, &cache.Error{Reason: cache.Broken, Text: "the .info file is not valid JSON", Err: err}
	}
	return info.Origin, nil
}

func (r *round) queryUpstream(ctx context.Context, t target.Target, cached origin) (upstreamReply, error) {
	resp, vcs, err := r.cfg.Upstream.FetchListed(ctx, t)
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

// askRepository asks version control, which the list has come to after before, what was
// said by then.
func (r *round) queryRepository(ctx context.Context, t target.Target, cached origin, proxyErr error) (upstreamReply, error) {
	if proxyErr != nil && !isAbsent(proxyErr) {
		return upstreamReply{}, proxyErr
	}
	if cached.VCS != "git" || !strings.HasPrefix(cached.Ref, "refs/tags/") {
		return upstreamReply{}, nil
	}
	tags := r.tagsOf(ctx, t.Path, cached.URL)
	switch hash, ok := tags.commits[cached.Ref]; {
	case isAbsent(tags.err):
		return absentReply(tags.err), nil
	case errors.Is(tags.err, polite.ErrDisallowed): // and will be tomorrow
		return upstreamReply{}, nil
	case tags.err != nil:
		return upstreamReply{}, tags.err
	case !ok:
		return upstreamReply{absent: true, source: cached.URL, text: "there is no tag " + strings.TrimPrefix(cached.Ref, "refs/tags/")}, nil
	default:
		return upstreamReply{hash: hash, source: cached.URL}, nil
	}
}

// tagsOf asks a repository for its tags, once for all of its versions.
func (r *round) tagsOf(ctx context.Context, path, url string) refs {
	known, ok := r.refs[url]
	if ok && time.Since(known.at) < refsTTL {
		return known
	}
	r.noRequest = false
	if len(r.refs) >= refsCacheSize {
		clear(r.refs)
	}
	known.commits, known.err = r.cfg.Upstream.Refs(ctx, path, url)
	known.at = time.Now()
	if ctx.Err() == nil {
		r.refs[url] = known
	}
	return known
}

// isAbsent reports whether upstream has said that there is no such thing.
func isAbsent(err error) bool { return cache.ReasonOf(err).Missing() }

func absentReply(err error) upstreamReply {
	s := upstreamReply{absent: true, source: "upstream", text: err.Error()}
	if e, ok := errors.AsType[*cache.Error](err); ok {
		s.text = e.Text
		if e.Source != "" {
			s.source = e.Source
		}
	}
	return s
}
