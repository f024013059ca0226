package licenses

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/store"
	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestRowFormatIsStable(t *testing.T) {
	t.Parallel()
	const row = "\x02a.com/m/@v/v1.0.0.zip\n\x08\x01\x12\x03MIT"
	want := &ringmodv1.Licenses{Status: licensescan.Recognized, Ids: []string{"MIT"}}
	if name, got := decodeRow([]byte(row)); name != "a.com/m/@v/v1.0.0.zip" || !proto.Equal(got, want) {
		t.Errorf("got %q, %v", name, got)
	}
	if _, got := decodeRow([]byte("\x01" + row[1:])); got != nil {
		t.Errorf("the row of another revision yields %v", got)
	}
}

func FuzzDecodeRow(f *testing.F) {
	f.Add([]byte("\x02name\n\x08\x02"))
	f.Fuzz(func(t *testing.T, row []byte) {
		name, found := decodeRow(row)
		if found == nil {
			return
		}
		again, err := encodeRow(name, found)
		if gotName, got := decodeRow(again); err != nil || gotName != name || !proto.Equal(got, found) {
			t.Errorf("got %q, %v, %v after encoding %q, %v", gotName, got, err, name, found)
		}
	})
}

// A node that does not own a zip receives it as a stream. Without a checksum record, its content may change.
func TestResultsFollowTheContentOfAStreamedZip(t *testing.T) {
	t.Parallel()
	disk, err := store.OpenDisk(store.DiskConfig{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	var data []byte
	scans := 0
	k := NewDetector(Config{
		Disk: disk,
		Get: func(context.Context, cacheapi.Request) (*cacheapi.Object, error) {
			return &cacheapi.Object{Size: int64(len(data)), SHA256: sha256.Sum256(data), Body: io.NopCloser(bytes.NewBuffer(data))}, nil
		},
		Scan: func(_ context.Context, text []byte) (licensescan.Match, error) {
			scans++
			return licensescan.Match{IDs: []string{string(text)}, Recognized: true}, nil
		},
	})
	for i, id := range []string{"MIT", "ISC", "MIT"} {
		m := upstreamtest.Module{Path: "a.com/m", Version: "v1.0.0", Pad: int64(i%2) * cacheapi.MaxText, Files: map[string]string{"LICENSE": id}}
		if data, err = m.File(".zip"); err != nil {
			t.Fatal(err)
		}
		resp, err := k.GetLicenses(t.Context(), &ringmodv1.GetLicensesRequest{Module: m.Path, Version: m.Version})
		if err != nil || !slices.Equal(resp.GetLicenses().GetIds(), []string{id}) {
			t.Errorf("got %v, %v, want %s", resp, err, id)
		}
	}
	if scans != 2 {
		t.Errorf("got %d scans of two contents", scans)
	}
}

// walkCounter counts the walks of a disk.
type walkCounter struct {
	*store.Disk

	walks int
}

func (w *walkCounter) Walk(ctx context.Context, prefix string, visit func(store.Entry) bool) error {
	if prefix == "" {
		w.walks++
	}
	return w.Disk.Walk(ctx, prefix, visit)
}

func TestLaterPassesFollowChangesWithoutAWalk(t *testing.T) {
	t.Parallel()
	disk, err := store.OpenDisk(store.DiskConfig{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	counted := &walkCounter{Disk: disk}
	wantResults := func(want int) {
		t.Helper()
		err := NewDetector(Config{Disk: counted}).pass(t.Context()) // as after a restart
		if rows, _, _ := disk.Tables().Scan(resultsTable, "", 10); err != nil || len(rows) != want || counted.walks != 1 {
			t.Fatalf("%d results after %d walks, %v, want %d after one", len(rows), counted.walks, err, want)
		}
	}
	for i, version := range []string{"v1.0.0", "v1.1.0"} {
		data, err := upstreamtest.Module{Path: "a.com/m", Version: version, Files: map[string]string{"m.go": "package m"}}.File(".zip")
		p, createErr := disk.Create("a.com/m/@v/" + version + ".zip")
		if err != nil || createErr != nil {
			t.Fatal(err, createErr)
		}
		_, _ = p.Write(data)
		if _, err := p.Commit(store.Proof{}); err != nil {
			t.Fatal(err)
		}
		wantResults(i + 1)
	}
	if err := disk.Remove("a.com/m/@v/v1.0.0.zip"); err != nil {
		t.Fatal(err)
	}
	wantResults(1)
}

// fakeNode behaves as its name says.
type fakeNode struct {
	grpc.ClientConnInterface

	name string
}

func (n fakeNode) Invoke(_ context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	resp, ok := reply.(*ringmodv1.GetLicensesResponse)
	if !ok {
		return nil // a health check
	}
	resp.Licenses = map[string]*ringmodv1.Licenses{"works": {Status: licensescan.None}, "fails": licensescan.Failure("no memory")}[n.name]
	return map[string]error{
		"old": status.Error(codes.Unimplemented, ""), "down": status.Error(codes.Unavailable, ""),
		"lacks": wire.Status(&cacheapi.Error{Reason: cacheapi.NotCached}), "404": wire.Status(&cacheapi.Error{Reason: cacheapi.NotFound}),
	}[n.name]
}

type fakeConns struct{}

func (fakeConns) Conn(id string) (grpc.ClientConnInterface, error) { return fakeNode{name: id}, nil }

func TestClientTriesOtherNodesAndNeverMistakesAnOutageForAbsence(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		nodes  []string
		status ringmodv1.LicenseStatus
		reason cacheapi.Reason // if status is 0
	}{
		{nodes: []string{"old", "down", "fails", "lacks", "works"}, status: licensescan.None},
		{nodes: []string{"fails", "down"}, status: licensescan.Failed},
		{nodes: []string{"404", "works"}, reason: cacheapi.NotFound},
		{nodes: []string{"lacks", "lacks"}, reason: cacheapi.NotCached},
		{nodes: []string{"lacks", "down"}, reason: cacheapi.Busy},
		{nodes: []string{"old", "lacks"}, reason: cacheapi.Busy},
		{nodes: []string{"old"}, reason: cacheapi.Busy},
		{reason: cacheapi.Busy},
	} {
		client := NewClient(ClientConfig{Nodes: func(target.Target) []string { return c.nodes }, Conns: fakeConns{}})
		resp, err := client.Get(t.Context(), policy.LicenseQuery{Path: "a.com/m", Version: "v1.0.0"})
		if client.Close(); resp.GetLicenses().GetStatus() != c.status || c.status == 0 && cacheapi.ReasonOf(err) != c.reason {
			t.Errorf("%q: got %v, %v", c.nodes, resp, err)
		}
	}
}

func TestOutdatedAndArchivedResultsAreDetectedInTheBackground(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const name = "a.com/m/@v/v1.0.0.zip"
		must := func(err error) {
			if t.Helper(); err != nil {
				t.Fatal(err)
			}
		}
		disk, err := store.OpenDisk(store.DiskConfig{Dir: t.TempDir()})
		must(err)
		defer disk.Close()
		m := upstreamtest.Module{Path: "a.com/m", Version: "v1.0.0", Files: map[string]string{"LICENSE": "text"}}
		data, err := m.File(".zip")
		must(err)
		file, err := disk.Create(name)
		must(err)
		_, _ = file.Write(data)
		entry, err := file.Commit(store.Proof{})
		must(errors.Join(err, disk.Tables().Apply(table.Put(resultsTable, string(entry.SHA256[:]), []byte("\x01"+name+"\n\x08\x01\x12\x03Old")))))
		k := NewDetector(Config{
			Disk: disk,
			Scan: func(context.Context, []byte) (licensescan.Match, error) {
				return licensescan.Match{IDs: []string{"New"}, Recognized: true}, nil
			},
			Archive: &Archive{Owns: func(target.Target) bool { return true }, Open: func(context.Context, target.Target, bool) (*cacheapi.Object, error) {
				return &cacheapi.Object{Size: int64(len(data)), Body: io.NopCloser(bytes.NewReader(data))}, nil
			}},
		})
		want := func(stored, archived string) {
			resp, err := k.GetLicenses(t.Context(), &ringmodv1.GetLicensesRequest{Module: m.Path, Version: m.Version})
			synctest.Wait()
			got := slices.Concat(licensescan.Summary(resp.GetLicenses()), licensescan.Summary(k.ArchivedSummary(target.MustParse(name).Module())))
			if err != nil || !slices.Equal(got, []string{stored, archived}) {
				t.Errorf("got %q, %v, want %s and %s", got, err, stored, archived)
			}
		}
		want("Old", "pending")
		go func() { _ = k.Run(t.Context()) }()
		want("New", "New")
	})
}
