package admincmd

import (
	"errors"
	"testing"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// groupAt returns what a member that has loaded key reports.
func groupAt(key *clusterkey.Key) *ringmodv1.RotationGroup {
	group := &ringmodv1.RotationGroup{Members: []string{"n1"}}
	for _, g := range key.Generations {
		k := &ringmodv1.RotationKey{Id: "old CA", Generation: uint32(g.Number)}
		if !g.External() {
			k.Id = identity.Fingerprint(g.Root.Raw)
		}
		if group.Trusts = append(group.Trusts, k); g == key.Active {
			group.Uses = k
		}
	}
	return group
}

func TestRotationContinuesOnlyIfEveryMemberHasTheCurrentKey(t *testing.T) {
	t.Parallel()
	var keys []*clusterkey.Key
	for _, create := range []func(string) (clusterkey.Set, error){clusterkey.New, clusterkey.NewFromCerts} {
		set, err := create("test")
		for range 5 {
			if err != nil {
				t.Fatal(err)
			}
			keys = append(keys, set[clusterkey.Node])
			set, err = set.Rotate()
		}
	}
	for _, key := range keys {
		for _, loaded := range keys {
			r := &ringmodv1.Rotation{Kind: health.KindClusterKey, Groups: []*ringmodv1.RotationGroup{groupAt(key), groupAt(loaded)}}
			withoutCerts := key.TrustsExternal() && loaded.Step() == clusterkey.Settled && loaded.Active == key.Active
			if err := checkRotation([]*ringmodv1.Rotation{r}, key); errors.Is(err, ErrRotationUnsafe) == (loaded == key || withoutCerts) {
				t.Errorf("with %v in the directory and %v on a member: got %v", key, loaded, err)
			}
		}
		silent := &ringmodv1.Rotation{Kind: health.KindClusterKey, Groups: []*ringmodv1.RotationGroup{groupAt(key)}, Unknown: []string{"n2"}}
		current := &ringmodv1.Rotation{Kind: health.KindClusterKey, Groups: silent.GetGroups()}
		gossip := &ringmodv1.Rotation{Kind: health.KindGossipKey, Groups: []*ringmodv1.RotationGroup{{}, {}}}
		for _, rotations := range [][]*ringmodv1.Rotation{nil, {silent}, {current, gossip}} {
			if err := checkRotation(rotations, key); !errors.Is(err, ErrRotationUnsafe) {
				t.Errorf("with %v: got %v", rotations, err)
			}
		}
	}
}
