package changeadmin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/fanout"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	surveyTimeout = time.Second
	// A gateway sends its first report about a second after it starts.
	firstReportWait, firstReportPoll = 3 * time.Second, time.Second / 2
	// loadSlack keeps gateways that start together from each counting as the other's precedent.
	loadSlack = time.Second
)

// loadedFile is a token or rules file that a gateway has loaded.
type loadedFile struct {
	gateway, flag, digest string
	loaded                time.Time
}

// describeStart returns the detail of the entry for a start with f, or "" if that is no change.
// A file that is already in use is no change, so a rollout or rollback leaves one entry, for its first gateway.
func (s *Service) describeStart(ctx context.Context, f loadedFile) string {
	entries := s.fileEntries(f.flag)
	hasDigest := func(e *change) bool { return e.GetDigest() == f.digest }
	switch own := lastEntryOf(f.gateway, entries); {
	case own != nil && !hasDigest(own):
		return "edited while the gateway was stopped"
	case !slices.ContainsFunc(entries, hasDigest):
		return "the gateway started with a new file"
	case hasDigest(entries[0]) || s.isStillInUse(ctx, f, entries):
		return ""
	case hasDigest(s.fileEntries(f.flag)[0]): // another gateway of the same rollout was faster
		return ""
	}
	return "the gateway started with an earlier file"
}

// fileEntries returns the entries for one flag of all gateways, newest first.
func (s *Service) fileEntries(flag string) []*change {
	return s.Node.Changes().Select(func(e *change) bool { return strings.HasSuffix(e.GetSubject(), " "+flag) }, changelog.File)
}

func gatewayOf(entry *change) string {
	id, _, _ := strings.Cut(entry.GetSubject(), " ")
	return id
}

// lastEntryOf returns the gateway's newest entry, or nil.
func lastEntryOf(gateway string, entries []*change) *change {
	if i := slices.IndexFunc(entries, func(e *change) bool { return gatewayOf(e) == gateway }); i >= 0 {
		return entries[i]
	}
	return nil
}

// isStillInUse reports whether f, which is not the newest of the entries, is used beside that one: by another
// gateway, or by the same gateway until its restart.
func (s *Service) isStillInUse(ctx context.Context, f loadedFile, entries []*change) bool {
	deadline := time.Now().Add(firstReportWait)
	for {
		gateways := s.surveyGateways(ctx, f, entries)
		switch {
		case gateways.anotherUses(f.digest):
			return true
		case !gateways.anotherUses(entries[0].GetDigest()):
			return false
		case lastEntryOf(f.gateway, entries) != nil:
			return true
		}
		hadFile, known := gateways.predecessorHadFile()
		if known || time.Now().After(deadline) || work.Sleep(ctx, firstReportPoll) != nil {
			return hadFile
		}
	}
}

// gatewaySurvey is what the nodes know about the gateways when one of them starts.
type gatewaySurvey struct {
	started loadedFile
	entries []*change // for started.flag, newest first
	running map[string]bool
	// The reports of the last minute. Those in earlier have had their file since before started was loaded.
	earlier, later []*ringmodv1.GatewayReport
}

// surveyGateways omits what unresponsive nodes know, which can only cause an additional entry.
func (s *Service) surveyGateways(ctx context.Context, f loadedFile, entries []*change) gatewaySurvey {
	reports, running := s.Membership.Gateways(), s.Membership.Watchers()
	for _, result := range fanout.All(ctx, s.Peers.UsableIDs(), fanout.Call[*ringmodv1.StatusResponse]{
		Conns: s.Peers.Nodes, Timeout: surveyTimeout,
		Remote: fanout.Unary(ringmodv1.NewAdminServiceClient, ringmodv1.AdminServiceClient.Status, &ringmodv1.StatusRequest{Local: true}),
	}) {
		for _, m := range result.Value.GetMembers() {
			reports = append(reports, m.GetReport().GetGateways()...)
			running = append(running, m.GetReport().GetWatchers()...)
		}
	}
	g := gatewaySurvey{started: f, entries: entries, running: map[string]bool{s.Peers.Self: true}}
	for _, id := range running {
		g.running[id] = true
	}
	for _, m := range s.Membership.Members() {
		if s.Membership.Up(m.Entry.ID) {
			g.running[m.Entry.ID] = true
		}
	}
	for _, r := range reports {
		usedFor := r.GetAge().AsDuration() + g.fileOf(r).GetUnchangedFor().AsDuration()
		if usedFor > time.Since(f.loaded)+loadSlack {
			g.earlier = append(g.earlier, r)
		} else {
			g.later = append(g.later, r)
		}
	}
	return g
}

// fileStatus is a TokensStatus or a RulesStatus.
type fileStatus interface {
	GetDigest() string
	GetUnchangedFor() *durationpb.Duration
}

func (g gatewaySurvey) fileOf(r *ringmodv1.GatewayReport) fileStatus {
	if g.started.flag == rulesFlag {
		return r.GetRules()
	}
	return r.GetTokens()
}

// anotherUses reports whether a running gateway, other than the starting one, has the file with the given digest.
func (g gatewaySurvey) anotherUses(digest string) bool {
	digests := map[string]string{}
	for _, r := range slices.SortedFunc(slices.Values(g.earlier), oldestFirst) {
		digests[r.GetId()] = g.fileOf(r).GetDigest()
	}
	for _, e := range slices.Backward(g.entries) { // a report can predate an edit
		digests[gatewayOf(e)] = e.GetDigest()
	}
	for id := range g.running {
		if id != g.started.gateway && digests[id] == digest {
			return true
		}
	}
	return false
}

// predecessorHadFile reports whether the last process with the starting gateway's ID or address had the same file. The
// ID is random by default, so known can be false until the starting gateway has reported its address.
func (g gatewaySurvey) predecessorHadFile() (hadFile, known bool) {
	i := slices.IndexFunc(g.later, func(r *ringmodv1.GatewayReport) bool { return r.GetId() == g.started.gateway })
	isPredecessor := func(r *ringmodv1.GatewayReport) bool {
		sameAddress := i >= 0 && r.GetHost() == g.later[i].GetHost() && r.GetAddress() == g.later[i].GetAddress()
		return sameAddress || r.GetId() == g.started.gateway
	}
	predecessors := sliceutil.Filter(g.earlier, isPredecessor)
	if len(predecessors) == 0 {
		return false, i >= 0
	}
	return g.fileOf(slices.MaxFunc(predecessors, oldestFirst)).GetDigest() == g.started.digest, true
}

func oldestFirst(a, b *ringmodv1.GatewayReport) int {
	return cmp.Compare(b.GetAge().AsDuration(), a.GetAge().AsDuration())
}
