package holdings

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/peersync"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/consistency/recordlog"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/store/table/tabletest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/testing/ringtest"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

var (
	zipFile            = target.MustParse("corp.test/m/@v/v1.0.0.zip")
	modFile            = target.MustParse("corp.test/m/@v/v1.0.0.mod")
	ourHash, otherHash = "h1:" + strings.Repeat("A", 43) + "=", "h1:" + strings.Repeat("E", 43) + "="
	errTimeout         = errors.New("no response")
)

// peer describes the responses of another node. The zero value is a healthy, empty node of this region.
type peer struct {
	grpc.ClientConnInterface

	far       bool // in another region
	down      bool
	timesOut  bool          // although it counts as usable
	slowness  time.Duration // of each response
	filling   time.Time     // when its fill of the .mod ends; it has no copies until then
	forgotten bool
	noRecords bool // only the exchange of records fails
	disputes  bool // it has recorded another hash too
	importers []string
	report    *ringmodv1.MemberReport
	copies    map[target.Target]string // their hashes
	age       time.Duration            // of the copies
	versions  []*ringmodv1.HeldVersion
}

var healthy, stopped = peer{}, peer{down: true}

func (p peer) Invoke(ctx context.Context, _ string, req, reply any, _ ...grpc.CallOption) error {
	if p.down || p.timesOut || work.Sleep(ctx, p.slowness) != nil {
		return errTimeout
	}
	switch reply := reply.(type) {
	case *ringmodv1.StatResponse:
		for _, name := range req.(*ringmodv1.StatRequest).GetTargets() {
			h := &ringmodv1.Holding{}
			if time.Now().Before(p.filling) {
				h.Filling = name == modFile.String()
			} else if h1, ok := p.copies[target.MustParse(name)]; ok {
				h.Copy = &ringmodv1.Copy{H1: h1, StoredAge: durationpb.New(p.age)}
			}
			reply.Holdings = append(reply.Holdings, h)
		}
	case *ringmodv1.HeldResponse:
		if req := req.(*ringmodv1.HeldRequest); req.GetLocal() && req.GetDescribe() {
			reply.Described = p.versions
		}
	case *ringmodv1.StatusResponse:
		reply.Members = []*ringmodv1.MemberStatus{{Report: p.report}}
	case *ringmodv1.SyncAgesResponse:
		if p.noRecords {
			return errTimeout
		}
		reply.EarlierImporters = p.importers
		if req := req.(*ringmodv1.SyncAgesRequest); req.GetDurable() {
			reply.Evidence = &ringmodv1.AgeEvidence{Sightings: slices.Clone(req.GetEvidence().GetSightings())}
			if p.disputes {
				reply.Evidence.Sightings = append(reply.Evidence.Sightings, &ringmodv1.Sighting{H1: otherHash})
			} else {
				time.Sleep(time.Millisecond) // so that a dispute arrives first
			}
		}
	}
	return nil
}

// peers are the other nodes. Their IDs are a, b, c and so on.
type peers []peer

func (p peers) byID(id string) peer   { return p[id[0]-'a'] }
func (p peers) Usable(id string) bool { return id != "self" && !p.byID(id).down }

func (p peers) Conn(id string) (grpc.ClientConnInterface, error) { return p.byID(id), nil }

// Get returns the node's ID as the content of its copy. Nodes respond in the order of their IDs.
func (p peers) Get(_ context.Context, id string, req cacheapi.Request, _ wire.Options) (*cacheapi.Object, error) {
	time.Sleep(time.Duration(id[0]))
	if p.byID(id).timesOut || req.Mode != cacheapi.Peek {
		return nil, errTimeout
	}
	return &cacheapi.Object{Size: 1, Age: p.byID(id).age, Body: cacheapi.NewBytesBody([]byte(id))}, nil
}

// cluster returns the Cluster of a node whose module index names the given versions.
func (p peers) cluster(t *testing.T, indexed ...string) *Cluster {
	t.Helper()
	members := []ring.Member{ringtest.Node("self", "eu")}
	for i, other := range p {
		members = append(members, ringtest.Node(string(rune('a'+i)), map[bool]string{false: "eu", true: "us"}[other.far]))
	}
	view := ringtest.View(t, members...)
	return &Cluster{
		Peers:      peersync.Cluster{Self: "self", Region: "eu", Nodes: p, View: func() *ring.View { return view }},
		Conns:      p,
		JoinError:  func() error { return nil },
		Index:      func(string) ([]string, bool) { return indexed, true },
		Retracting: func(context.Context, string) ([]string, error) { return nil, nil },
		Purges:     purge.NewSet(),
	}
}

// quorum must be called in a synctest bubble.
func (p peers) quorum(t *testing.T, indexed ...string) Quorum {
	t.Helper()
	c := p.cluster(t, indexed...)
	records := recordlog.New(recordlog.Config{File: filepath.Join(t.TempDir(), "records"), Tables: &tabletest.DB{}, Disk: storetest.NewDisk(t), Peers: c.Peers})
	var running sync.WaitGroup
	running.Go(func() { _ = records.Run(t.Context()) })
	t.Cleanup(running.Wait)
	if err := records.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return Quorum{
		Cluster: c, Records: records,
		Member:       func(id string) (ring.Member, bool) { return ring.Member{ID: id}, !p.byID(id).forgotten },
		MayLackSeeds: func(ring.Member) bool { return true },
	}
}

func (q Quorum) record(file target.Target, hashes ...string) {
	for _, h1 := range hashes {
		q.Records.Record(file, h1)
		time.Sleep(5 * time.Second)
	}
}
