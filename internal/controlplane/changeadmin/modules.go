package changeadmin

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func purgeKind(lift bool) string {
	if lift {
		return changelog.Lift
	}
	return changelog.Purge
}

func hash(parts ...any) uint64 {
	sum := sha256.Sum256(fmt.Appendln(nil, parts...))
	return binary.BigEndian.Uint64(sum[:])
}

// inferPurges returns an entry for each of the node's purges and lifts that overlaps subject, or for all.
func (s *Service) inferPurges(subject string) (changes []*change) {
	for _, p := range s.Purges() {
		if subject == "" || changelog.Overlap(p.GetName(), subject) {
			changes = append(changes, &change{
				Id: hash(p.GetName(), p.GetEpoch()), Time: timestamppb.New(time.Now().Add(-p.GetAge().AsDuration()).Truncate(time.Second)),
				Kind: purgeKind(p.GetLifted()), Subject: p.GetName(), Reason: p.GetText(), Actor: identity.Named(p.GetOperator()), Event: p.GetEpoch(), Inferred: true,
			})
		}
	}
	return changes
}

// purge must be called before the request runs, because that overwrites what is known of an unrecorded purge.
func (s *Service) purge(req *ringmodv1.PurgeRequest) func(*ringmodv1.PurgeResponse) *change {
	subject := cmp.Or(req.GetTarget(), nameOf(req.GetModule()), req.GetPrefix()+"*")
	if dir, err := modname.Parse(req.GetPrefix() + "..."); err == nil && dir.Below {
		subject = dir.String()
	}
	replaced := s.Node.Changes().Unknown(s.inferPurges(subject))
	return func(resp *ringmodv1.PurgeResponse) *change {
		s.Node.Changes().Add(replaced...)
		c := &change{Kind: purgeKind(req.GetLift()), Subject: subject, Reason: req.GetText()}
		for _, t := range resp.GetTombstones() {
			c.Event = max(c.GetEvent(), t.GetEpoch())
		}
		if resp.GetHeld().GetGoMod() == ringmodv1.GoModOutcome_GO_MOD_OUTCOME_SERVED {
			c.Detail = "except go.mod"
		}
		return c
	}
}

// addPurgers names, for each lift in a list of purges, who ordered the purge.
func (s *Service) addPurgers(message any) {
	resp, _ := message.(*ringmodv1.PurgesResponse)
	for _, lift := range sliceutil.Filter(resp.GetPurges(), (*ringmodv1.PurgeRecord).GetLifted) {
		ended := s.Node.Changes().Select(func(c *change) bool {
			return c.GetEvent() <= lift.GetEpoch() && changelog.Overlap(c.GetSubject(), lift.GetName())
		}, changelog.Purge)
		if len(ended) > 0 {
			exact := slices.IndexFunc(ended, func(c *change) bool { return c.GetSubject() == lift.GetName() })
			lift.PurgedBy = changelog.Who(ended[max(exact, 0)].GetActor())
		}
	}
}

// Published records that the call in ctx has created a version. It is not part of Stream, because a gateway
// in the node's process publishes without gRPC.
func (s *Service) Published(ctx context.Context, m module.Version, h1 string) {
	c := &change{Kind: changelog.Publish, Subject: m.String(), Detail: h1}
	caller, authenticated := identity.Caller(ctx)
	if u := wire.UploaderOf(ctx); u.Name != "" && caller.Role != identity.Operator {
		_, remote := peer.FromContext(ctx)
		c.Actor = &ringmodv1.Actor{Name: u.Name, Id: u.ID, Verified: authenticated || !remote}
		c.Reason = u.Reason
	}
	s.record(ctx, c)
}

// importObserver collects what one stream of an import has stored. It relies on sends not being concurrent.
type importObserver struct {
	versions map[string]bool
	detail   string
}

func (o *importObserver) see(message any) {
	switch r := message.(type) {
	case *ringmodv1.ImportResponse:
		stored := !r.GetHeld() && !r.GetWanted() && r.GetError() == nil
		if t, err := target.Parse(r.GetTarget()); stored && err == nil && !t.Kind.Sumdb() {
			o.versions[t.Module().String()] = true
		}
	case *ringmodv1.PutVulnDBResponse:
		if r.GetStored() {
			o.detail = "replaced the vulnerability database"
		}
	}
}

func (s *Service) recordImport(ctx context.Context, o *importObserver) {
	const versionsPerEntry = 4000 // so that none is omitted
	command := cmp.Or(identity.CommandOf(ctx).ID, rand.Uint64())
	if o.detail != "" {
		s.record(ctx, &change{Kind: changelog.Import, Command: command, Detail: o.detail})
	}
	added := func(name string) *ringmodv1.ChangeItem {
		return &ringmodv1.ChangeItem{Action: "added", Type: "version", Name: name}
	}
	for names := range slices.Chunk(slices.Sorted(maps.Keys(o.versions)), versionsPerEntry) {
		s.record(ctx, &change{Kind: changelog.Import, Command: command, Items: sliceutil.Map(names, added)})
	}
}
