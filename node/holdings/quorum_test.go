package holdings

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge/purgetest"
	"github.com/ringmod/ringmod/internal/consistency/recordlog"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestMajorityIsMoreThanHalfOfAllNodes(t *testing.T) {
	t.Parallel()
	for nodes, needed := range map[int]int{1: 1, 2: 2, 3: 2, 4: 3, 5: 3, 6: 4} {
		others := strings.Fields("a b c d e")[:nodes-1]
		for up := 1; up <= nodes; up++ {
			responded := append([]string{"not a member"}, others[:up-1]...)
			if got := isMajority(others, responded); got != (up >= needed) {
				t.Errorf("%d of %d nodes: got %t", up, nodes, got)
			}
		}
	}
}

func wantBusy(t *testing.T, name string, err error, busy bool) {
	t.Helper()
	if (err != nil) != busy || (busy && cacheapi.ReasonOf(err) != cacheapi.Busy) {
		t.Errorf("%s: got %v, want busy = %t", name, err, busy)
	}
}

func TestImportBeginsOnlyIfAMajorityRulesOutOtherContent(t *testing.T) {
	t.Parallel()
	oneDown, version, two := peers{healthy, stopped}, []string{zipFile.Version}, []string{ourHash, otherHash}
	for name, tt := range map[string]struct {
		peers                  peers
		indexed, zips, mods    []string
		fetch, archive, purged bool
		joinError              error
		busy                   bool
	}{
		"only node":                 {},
		"only node, not joined":     {joinError: errTimeout, busy: true},
		"all up":                    {peers: peers{healthy, healthy}, indexed: version, zips: two},
		"all up, no records":        {peers: peers{{noRecords: true}}},
		"two of three":              {peers: oneDown},
		"one of two":                {peers: peers{stopped}, busy: true},
		"two of four":               {peers: peers{healthy, stopped, stopped}, busy: true},
		"lost node was forgotten":   {peers: peers{{down: true, forgotten: true}}},
		"records of a minority":     {peers: peers{{noRecords: true}, stopped}, busy: true},
		"seeds are missing":         {peers: peers{{report: &ringmodv1.MemberReport{JoinError: "timeout", MissingSeeds: []string{"x"}}}}, busy: true},
		"most seeds were met":       {peers: peers{{report: &ringmodv1.MemberReport{MissingSeeds: []string{"x"}}}}},
		"other importer is down":    {peers: peers{{importers: []string{"b"}}, stopped}, busy: true},
		"other importer is up":      {peers: peers{{importers: []string{"a"}}, stopped}},
		"stored without a record":   {peers: oneDown, indexed: version, busy: true},
		"only its .mod is recorded": {peers: oneDown, indexed: version, mods: two[:1], busy: true},
		"only its zip is recorded":  {peers: oneDown, indexed: version, zips: two[:1]},
		"other version is stored":   {peers: oneDown, indexed: []string{"v1.1.0"}},
		"disputed after a purge":    {peers: oneDown, zips: two, purged: true, busy: true},
		"majority, not joined":      {peers: oneDown, joinError: errTimeout, busy: true},
		"second node lacks seeds":   {peers: peers{{report: &ringmodv1.MemberReport{JoinError: "timeout"}}, {report: &ringmodv1.MemberReport{JoinError: "timeout", MissingSeeds: []string{"x"}}}}, busy: true},
		"stored and purged":         {peers: oneDown, indexed: version, purged: true},
		"stored with a record":      {peers: oneDown, indexed: version, zips: two[:1], mods: two[:1]},
		"disputed zip":              {peers: oneDown, zips: two, busy: true},
		"disputed .mod":             {peers: oneDown, mods: two, busy: true},
		"fetch needs every node":    {peers: oneDown, fetch: true, busy: true},
		"archive, new version":      {peers: peers{stopped}, archive: true},
		"archive, stored version":   {peers: oneDown, archive: true, indexed: version, zips: two[:1], busy: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			q := tt.peers.quorum(t, tt.indexed...)
			q.Archives, q.JoinError = tt.archive, func() error { return tt.joinError }
			if tt.purged {
				q.Purges = purgetest.Versions{Last: time.Now()}
			}
			q.record(zipFile, tt.zips...)
			q.record(modFile, tt.mods...)
			_, err := q.Holdings(t.Context(), !tt.fetch, zipFile, modFile)
			wantBusy(t, name, err, tt.busy)
		})
	}
}

func TestImportIsConfirmedByAMajorityOrAfterADisputeByAllNodes(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		peers peers
		busy  bool
	}{
		"only node":                  {nil, false},
		"two of three":               {peers{healthy, stopped}, false},
		"one of two":                 {peers{stopped}, true},
		"two of four":                {peers{healthy, stopped, {timesOut: true}}, true},
		"forgotten node has no vote": {peers{{forgotten: true}, stopped}, true},
		"dispute, three of four":     {peers{{disputes: true}, healthy, stopped}, true},
		"dispute, all up":            {peers{{disputes: true}, healthy}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			wantBusy(t, name, tt.peers.quorum(t).Confirm(t.Context(), zipFile, ourHash), tt.busy)
		})
	}
}

func TestUnreadableRecordsCannotStandInForAnUnresponsiveNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		notLoaded := recordlog.New(recordlog.Config{Tables: &tabletest.DB{}})
		if (Quorum{Cluster: peers{}.cluster(t), Records: notLoaded}).recordsSuffice(t.Context(), zipFile, modFile) {
			t.Error("the records suffice")
		}
	})
}
