package prober

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/source/outcomes"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxSamples = 3
	// samplesTable maps a host, a space and a Source.Name to a ListSamplesResponse. A lost row is
	// replaced by the samples of other nodes, or by the next requests.
	samplesTable = "source-samples"
	// resaveAfter is how long the stored samples of a source are kept although there are newer ones.
	resaveAfter  = time.Hour
	saveInterval = time.Second
	peerTimeout  = time.Second
	maxGroupLen  = 2048
)

func hasRelated(samples []Sample, group string) bool {
	return slices.ContainsFunc(samples, func(s Sample) bool { return outcomes.AreRelated(s.Group, group) })
}

// unrelated returns one request for each mistake that could explain the failures, because the go command tries all prefixes of a path.
func unrelated(failures []failure) (requests []Sample) {
	longestFirst := slices.SortedStableFunc(slices.Values(failures), func(a, b failure) int { return len(b.Group) - len(a.Group) })
	for _, f := range longestFirst {
		if !hasRelated(requests, f.Group) {
			requests = append(requests, f.Sample)
		}
	}
	return requests
}

func needsLogin(s Sample) bool { return !s.Anonymous }

// addSample keeps the oldest sample besides the newest ones, which may all be of short-lived repositories.
func (p *Prober) addSample(s *state, sample Sample) {
	before := len(s.samples)
	if len(s.samples) > 0 && s.samples[0].Anonymous != sample.Anonymous { // a source has samples of only one kind
		s.samples = nil
		p.markDirty(s)
	}
	others := slices.DeleteFunc(s.samples, func(old Sample) bool { return outcomes.AreRelated(old.Group, sample.Group) })
	if len(others) == maxSamples {
		others = slices.Delete(others, maxSamples-2, maxSamples-1)
	}
	s.samples = slices.Insert(others, 0, sample)
	if len(s.samples) != before || time.Since(s.saved) > resaveAfter {
		p.markDirty(s)
	}
}

func (p *Prober) removeSamples(s *state, match func(Sample) bool) {
	before := len(s.samples)
	s.samples = slices.DeleteFunc(s.samples, match)
	if len(s.samples) != before {
		p.markDirty(s)
	}
}

// samplesOf returns the samples that this node may request. If search is set, it first completes them with those
// of other nodes, because each node fetches only its share of the modules.
func (p *Prober) samplesOf(ctx context.Context, s *state, search bool) []Sample {
	p.mu.Lock()
	source, isShort := s.source, sliceutil.Count(s.samples, needsLogin) < maxSamples
	p.mu.Unlock()
	var found []Sample
	if search && isShort && (source.Configured || p.searches.Allow()) {
		found = p.searchPeers(ctx, source.id())
	}
	p.mu.Lock()
	if slices.ContainsFunc(slices.Concat(s.samples, found), needsLogin) {
		s.samples, found = sliceutil.Filter(s.samples, needsLogin), sliceutil.Filter(found, needsLogin)
	}
	for _, sample := range found {
		if len(s.samples) < maxSamples && !hasRelated(s.samples, sample.Group) {
			s.samples = append(s.samples, sample)
			p.markDirty(s)
		}
	}
	samples := slices.Clone(s.samples)
	p.mu.Unlock()
	return sliceutil.Filter(samples, func(sample Sample) bool { return p.cfg.CheckPath(ctx, sample.File.Path) == nil })
}

func (p *Prober) searchPeers(ctx context.Context, id sourceID) (found []Sample) {
	for _, resp := range p.askPeers(ctx, id) {
		found = append(found, decodeSamples(resp)...)
	}
	return found
}

// askPeers returns what the other nodes know about a source. The response of a node that fails is nil.
func (p *Prober) askPeers(ctx context.Context, id sourceID) (responses []*ringmodv1.ListSamplesResponse) {
	if p.cfg.Peers.Nodes == nil {
		return nil
	}
	req := &ringmodv1.ListSamplesRequest{Host: id.host, Name: id.name}
	call := fanout.Call[*ringmodv1.ListSamplesResponse]{
		Conns: p.cfg.Peers.Nodes, Timeout: peerTimeout, Logger: p.cfg.Logger,
		Remote: fanout.Unary(ringmodv1.NewSourceServiceClient, ringmodv1.SourceServiceClient.ListSamples, req),
	}
	for _, result := range fanout.All(ctx, p.cfg.Peers.UsableIDs(), call) {
		responses = append(responses, result.Value)
	}
	return responses
}

// ListSamples implements the method of SourceService.
func (p *Prober) ListSamples(_ context.Context, req *ringmodv1.ListSamplesRequest) (*ringmodv1.ListSamplesResponse, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.sources[sourceID{req.GetHost(), req.GetName()}]
	resp := encodeSamples(s)
	if s != nil && !s.worked.IsZero() {
		resp.SuppliedAge = durationpb.New(time.Since(s.worked))
	}
	return resp, nil
}

// encodeSamples accepts nil.
func encodeSamples(s *state) *ringmodv1.ListSamplesResponse {
	encoded := &ringmodv1.ListSamplesResponse{}
	if s != nil {
		for _, sample := range s.samples {
			encoded.Samples = append(encoded.Samples, &ringmodv1.SourceSample{
				Group: strings.ToValidUTF8(sample.Group, ""), Target: sample.File.String(), Anonymous: sample.Anonymous,
			})
		}
	}
	return encoded
}

// decodeSamples omits the invalid ones.
func decodeSamples(encoded *ringmodv1.ListSamplesResponse) (samples []Sample) {
	for _, s := range encoded.GetSamples() {
		file, err := target.Parse(s.GetTarget())
		isValid := err == nil && !file.Kind.Sumdb() && len(s.GetGroup()) <= maxGroupLen
		if isValid && len(samples) < maxSamples {
			samples = append(samples, Sample{s.GetGroup(), file, s.GetAnonymous()})
		}
	}
	return samples
}

func (p *Prober) markDirty(s *state) {
	s.saved, p.dirty[s.source.id()] = time.Now(), true
	p.unsaved.Notify()
}

func (p *Prober) load() {
	rows, _, _ := p.cfg.Tables.Scan(samplesTable, "", maxSources) // the disk reports its own failures
	for _, row := range rows {
		var encoded ringmodv1.ListSamplesResponse
		if host, name, ok := strings.Cut(row.Key, " "); ok && proto.Unmarshal(row.Value, &encoded) == nil {
			p.stateOf(sourceID{host, name}).samples = decodeSamples(&encoded)
		}
	}
}

func (p *Prober) keepSaving(ctx context.Context) {
	for work.Await(ctx, p.unsaved) {
		_ = work.Sleep(ctx, saveInterval)
		p.save()
	}
	p.save()
}

func (p *Prober) save() {
	var changes []table.Change
	p.mu.Lock()
	for id := range p.dirty {
		key, samples := id.host+" "+id.name, encodeSamples(p.sources[id])
		if value, err := proto.Marshal(samples); err == nil && len(value) > 0 {
			changes = append(changes, table.Put(samplesTable, key, value))
		} else {
			changes = append(changes, table.Delete(samplesTable, key))
		}
	}
	clear(p.dirty)
	p.mu.Unlock()
	_ = table.ApplyInBatches(p.cfg.Tables, changes) // the disk reports its own failures
}
