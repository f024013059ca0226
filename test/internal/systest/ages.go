package systest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/tlog"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
)

// LogVersions adds versions, given as escaped MODULE@VERSION, to the fake upstream's checksum
// database. It returns a TreeObservation, for [ImportTrees], stating that all of the database's
// current records existed at the given time. The database must have at least one record.
func LogVersions(t *testing.T, fake *upstreamtest.Server, at time.Time, versions ...string) *ringmodv1.TreeObservation {
	t.Helper()
	get := func(name string) string {
		resp, err := Fetch(t, fake.SumdbURL()+name)
		if err != nil || resp.Status != http.StatusOK {
			t.Fatalf("checksum database, %s: %d %s %v", name, resp.Status, resp.Body, err)
		}
		return resp.Body
	}
	for _, v := range versions {
		get("/lookup/" + v)
	}
	text, _, _ := strings.Cut(get("/latest"), "\n\n")
	tree, err := tlog.ParseTree([]byte(text + "\n"))
	if err != nil {
		t.Fatal(err)
	}
	return &ringmodv1.TreeObservation{Key: fake.SumdbKey(), Size: uint64(tree.N), Time: timestamppb.New(at)}
}

// ImportTrees sends timestamped observations of the checksum database to a node, which derives the
// ages of versions from them.
func ImportTrees(t *testing.T, node *harness.Process, trees ...*ringmodv1.TreeObservation) {
	t.Helper()
	req := &ringmodv1.ImportAgesRequest{Evidence: &ringmodv1.AgeEvidence{Trees: trees}}
	if _, err := ringmodv1.NewAgeServiceClient(node.Conn()).ImportAges(t.Context(), req); err != nil {
		t.Fatal(err)
	}
}

// GoSum returns the go.sum lines of a version, without adding it to the checksum database.
func GoSum(t *testing.T, fake *upstreamtest.Server, path, version string) string {
	t.Helper()
	zipHash, err := upstreamtest.HashZip(fake.Zip(path, version))
	if err != nil {
		t.Fatal(err)
	}
	modHash, err := upstreamtest.HashMod(fake.Mod(path, version))
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%[1]s %[2]s %[3]s\n%[1]s %[2]s/go.mod %[4]s\n", path, version, zipHash, modHash)
}
