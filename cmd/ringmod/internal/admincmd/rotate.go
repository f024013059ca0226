package admincmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// CheckRotation returns an error unless every member is known to be at the same step as key.
func (c *Client) CheckRotation(ctx context.Context, key *clusterkey.Key) error {
	r, err := c.status(ctx)
	if err != nil {
		return err
	}
	return checkRotation(r.GetRotations(), key)
}

func checkRotation(rotations []*ringmodv1.Rotation, key *clusterkey.Key) error {
	var behind, unknown []string
	checked, gossipDiffers := false, false
	for _, r := range rotations {
		if r.GetKind() == health.KindGossipKey {
			gossipDiffers = len(r.GetGroups()) > 1
			continue
		}
		checked, unknown = true, r.GetUnknown()
		for _, g := range r.GetGroups() {
			if !isAtStep(g, key) {
				behind = append(behind, g.GetMembers()...)
			}
		}
	}
	var problems []string
	if len(behind) > 0 {
		problems = append(problems, "the current key file is not loaded on "+Sanitize(textfmt.List(behind))+": copy it there and allow 20 seconds")
	}
	if len(unknown) > 0 {
		problems = append(problems, "no keys are reported by "+Sanitize(textfmt.List(unknown))+": start those members, or remove them with 'ringmod forget'")
	}
	if gossipDiffers {
		problems = append(problems, "the nodes have different gossip keys: see 'ringmod status'")
	}
	if !checked {
		problems = append(problems, "the cluster reports no keys: upgrade its members")
	}
	if len(problems) > 0 {
		return fmt.Errorf("%w: %s", ErrRotationUnsafe, strings.Join(problems, "; "))
	}
	return nil
}

// ErrRotationUnsafe is returned by CheckRotation if the next step could cut a member off.
var ErrRotationUnsafe = errors.New("the next step is not safe")

// isAtStep reports whether the members in g use and trust the same generations as key.
func isAtStep(g *ringmodv1.RotationGroup, key *clusterkey.Key) bool {
	newest := identity.Fingerprint(key.Newest().Root.Raw)
	var hasNewest, hasOld bool
	for _, k := range g.GetTrusts() {
		switch {
		case k.GetId() == newest:
			hasNewest = true
		case k.GetGeneration() == uint32(key.Newest().Number-1): // an external generation can have several CAs
			hasOld = true
		default:
			return false
		}
	}
	// A member that was started without the old certificates has no reason to trust them.
	oldMatches := hasOld == (key.Step() != clusterkey.Settled) || key.TrustsExternal() && key.Step() == clusterkey.Switched
	return hasNewest && oldMatches && g.GetUses().GetGeneration() == uint32(key.Active.Number)
}
