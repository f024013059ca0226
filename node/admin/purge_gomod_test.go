package admin_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/admin"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// localPurges writes tombstones without sending them to any node.
type localPurges struct {
	*purge.Keeper

	set *purge.Set
}

func (p localPurges) Purge(_ context.Context, names []purge.Name, lift bool, text string, _ bool) (*ringmodv1.PurgeResponse, error) {
	_, err := p.set.Write(names, lift, text)
	return &ringmodv1.PurgeResponse{Held: &ringmodv1.HeldResponse{}}, err
}

func TestPurgeSparesOnlyTheGoModOfAVerifiedPublicVersion(t *testing.T) {
	t.Parallel()
	const (
		served     = ringmodv1.GoModOutcome_GO_MOD_OUTCOME_SERVED
		unverified = ringmodv1.GoModOutcome_GO_MOD_OUTCOME_UNVERIFIED
		already    = ringmodv1.GoModOutcome_GO_MOD_OUTCOME_ALREADY_PURGED
		unknown    = ringmodv1.GoModOutcome_GO_MOD_OUTCOME_UNKNOWN
	)
	info, goMod, source := purge.Name{Name: "a.b/c/@v/v1.0.0.info"}, purge.Name{Name: "a.b/c/@v/v1.0.0.mod"}, purge.Name{Name: "a.b/c/@v/v1.0.0.zip"}
	good := &ringmodv1.Copy{Sha256: []byte{1}, Verified: true}
	for name, test := range map[string]struct {
		private, include, archiveDown bool

		local, remote *ringmodv1.Copy
		otherRegion   behavior
		published     []string
		earlier       []purge.Name

		want      ringmodv1.GoModOutcome
		tombstone bool
	}{
		"verified":                   {remote: good, want: served},
		"not cached":                 {want: served},
		"verified, region frozen":    {local: good, otherRegion: hanging, want: served},
		"same content verified once": {local: good, remote: &ringmodv1.Copy{Sha256: []byte{1}}, want: served},
		"repeated, region dead":      {earlier: []purge.Name{info, source}, otherRegion: dead, want: served},
		"below a purged prefix":      {earlier: []purge.Name{{Name: "a.b/", Prefix: true}}, want: already},
		"repeated full purge":        {earlier: []purge.Name{info, goMod, source}, want: already, tombstone: true},
		"included":                   {local: good, include: true, tombstone: true},
		"private":                    {local: good, private: true, want: unverified, tombstone: true},
		"published":                  {local: good, published: []string{"a.b/c@v1.0.0"}, want: unverified, tombstone: true},
		"unverified content":         {local: good, remote: &ringmodv1.Copy{Sha256: []byte{2}}, want: unverified, tombstone: true},
		"not cached, region dead":    {otherRegion: dead, want: unknown, tombstone: true},
		"archive down":               {local: good, archiveDown: true, want: unknown, tombstone: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, set := newCluster(t, entry("n1", "eu", ""), entry("n2", "us", "")), purge.NewSet()
				c.behaviors["n2"] = test.otherRegion
				c.setHolding("n1", &ringmodv1.Holding{Target: goMod.Name, Copy: test.local})
				c.setHolding("n2", &ringmodv1.Holding{Target: goMod.Name, Copy: test.remote})
				if _, err := set.Write(test.earlier, false, ""); err != nil {
					t.Fatal(err)
				}
				cfg := c.config("n1")
				cfg.Purges = localPurges{purge.New(purge.Config{Set: set}), set}
				cfg.Verifies = func(string) bool { return !test.private }
				cfg.Archive = &admin.Archive{
					Secure: func(context.Context, target.Target, *cacheapi.Object) error { return nil },
					Published: func(context.Context, string, bool) ([]string, *ringmodv1.Gap) {
						if test.archiveDown {
							return test.published, &ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_ARCHIVE}
						}
						return test.published, nil
					},
				}
				preview, err := admin.New(cfg).Held(t.Context(), &ringmodv1.HeldRequest{Name: "a.b/c@v1.0.0", Archive: true})
				if err != nil || (!test.include && preview.GetGoMod() != test.want) {
					t.Errorf("dry run: got %v, %v, want %v", preview, err, test.want)
				}
				req := moduleRequest("a.b/c", "v1.0.0")
				req.IncludeGoMod = test.include
				resp, err := admin.New(cfg).Purge(t.Context(), req)
				_, written := set.Get(goMod)
				if err != nil || resp.GetHeld().GetGoMod() != test.want || written != test.tombstone {
					t.Errorf("got %v, %v and tombstone %t, want %v and %t", resp, err, written, test.want, test.tombstone)
				}
				if !set.Purged(info.Name) || !set.Purged(source.Name) {
					t.Error("the .info or the zip is not purged")
				}
			})
		})
	}
}
