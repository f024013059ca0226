package holdings

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/archive"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/store/storetest"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node"
	"github.com/ringmod/ringmod/node/archiver"
	"github.com/ringmod/ringmod/node/route"
)

type fixedRecords struct {
	hashes map[target.Target][]string
	err    error
}

func (r fixedRecords) Hashes(_ context.Context, t target.Target) ([]string, error) {
	return r.hashes[t], r.err
}

func (fixedRecords) Record(target.Target, string) {}

type offline struct{ route.Source }

func (offline) Offline() bool { return true }

func TestPublicationMustMatchEveryCopyAndRecord(t *testing.T) {
	t.Parallel()
	const modHash = "h1:mod"
	empty, err := archive.Open(archive.Config{URL: "file://" + t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	mem := storetest.NewDisk(t)
	n := PublishingNode{Node: node.New(node.Config{Store: mem, Documents: mem, Source: offline{}}), Archive: archiver.New(archiver.Config{Archive: empty, Tables: storetest.NewDisk(t).Tables(), Purges: purge.NewSet()})}
	for name, tt := range map[string]struct {
		other   peer
		records fixedRecords
		want    string
	}{
		"new version":        {},
		"same copies":        {other: peer{copies: map[target.Target]string{zipFile: ourHash, modFile: modHash}}},
		"other zip":          {other: peer{copies: map[target.Target]string{zipFile: otherHash}}, want: "denied"},
		"other .mod":         {other: peer{copies: map[target.Target]string{modFile: otherHash}}, want: "denied"},
		"node down":          {other: stopped, want: "busy"},
		"same records":       {records: fixedRecords{hashes: map[target.Target][]string{zipFile: {otherHash, ourHash}, modFile: {modHash}}}},
		"other zip record":   {records: fixedRecords{hashes: map[target.Target][]string{zipFile: {otherHash}}}, want: "denied"},
		"other .mod record":  {records: fixedRecords{hashes: map[target.Target][]string{modFile: {otherHash}}}, want: "denied"},
		"unreadable records": {records: fixedRecords{err: errTimeout}, want: "internal"},
	} {
		n.Cluster, n.Records = peers{tt.other}.cluster(t), tt.records
		got := ""
		if err := n.CheckCopies(t.Context(), zipFile, ourHash, modHash); err != nil {
			got = cacheapi.ReasonOf(err).String()
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestZipIsBeingPublishedUntilItsLastPublicationEnds(t *testing.T) {
	t.Parallel()
	c := &Cluster{}
	n := PublishingNode{Cluster: c}
	for i, end := range []func(){n.BeginPublishing(zipFile), n.BeginPublishing(zipFile)} {
		end()
		if zip, mod := c.IsPublishing(zipFile), c.IsPublishing(modFile); zip != (i == 0) || mod {
			t.Errorf("after %d of 2 have ended: zip %t, .mod %t", i+1, zip, mod)
		}
	}
}

func TestCopyBlocksAPublicationUnlessThePublisherWillFindTheExistingZip(t *testing.T) {
	t.Parallel()
	different := map[target.Target]string{modFile: otherHash}
	for name, tt := range map[string]struct {
		own, other       map[target.Target]string
		filling          time.Duration
		archived, denied bool
	}{
		"own .mod":                {own: different, denied: true},
		"import that began first": {other: different, filling: time.Second, denied: true},
		"fill that does not end":  {other: different, filling: time.Minute},
		"zip on this node":        {other: different, own: map[target.Target]string{zipFile: otherHash}},
		"zip in the archive":      {other: different, archived: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			files, err := archive.Open(archive.Config{URL: "file://" + t.TempDir()})
			if err == nil && tt.archived {
				_, err = files.Create(t.Context(), ".ringmod-sums/"+zipFile.String()+".h1", archive.Bytes([]byte(otherHash+"\n")))
			}
			if err != nil {
				t.Fatal(err)
			}
			mem := storetest.NewDisk(t)
			for file, h1 := range tt.own {
				storetest.Put(t, mem, file.String(), "content", h1)
			}
			err = PublishingNode{
				Node:    node.New(node.Config{Store: mem, Documents: mem, Source: offline{}}),
				Archive: archiver.New(archiver.Config{Archive: files, Tables: storetest.NewDisk(t).Tables(), Purges: purge.NewSet()}),
				Cluster: peers{{copies: tt.other, filling: time.Now().Add(tt.filling)}}.cluster(t),
				Records: fixedRecords{},
			}.CheckCopies(t.Context(), zipFile, ourHash, ourHash)
			if (err != nil) != tt.denied || (cacheapi.ReasonOf(err) == cacheapi.Denied) != tt.denied {
				t.Errorf("%s: got %v", name, err)
			}
		})
	}
}
