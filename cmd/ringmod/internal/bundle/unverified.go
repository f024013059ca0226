package bundle

import (
	"context"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/consistency/treelink"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// deferredError marks a file that was not stored because a checksum proof is missing or an earlier
// file of its version failed. Except in JSON output, such files are not reported individually.
type deferredError struct{ error }

// unverifiedSet collects the versions that an import could not verify, and their missing proofs.
type unverifiedSet struct {
	names []string // bundles being imported
	dir   string   // directory being imported; empty for bundles

	mu        sync.Mutex                      // guards the fields below
	overflow  int                             // number of rejected files that were not recorded because maxUnverified was reached
	since     map[string]bool                 // names of the earlier bundles that were passed to 'ringmod export --since'
	databases map[string]bool                 // checksum databases that the bundles have proofs from
	modules   map[module.Version]missingProof // unverified versions
	trees     map[treeSource]int64            // the size of the largest tree of each bundle and node
}

type treeSource struct{ database, bundle, node string }

func newUnverifiedSet(names []string, dir string) *unverifiedSet {
	return &unverifiedSet{
		names: names, dir: dir, since: map[string]bool{}, databases: map[string]bool{}, modules: map[module.Version]missingProof{},
		trees: map[treeSource]int64{},
	}
}

type missingProof struct {
	database string
	record   bool // the version's record is missing, rather than a tile
	unknown  bool // the database does not contain the version
}

func (u *unverifiedSet) observe(bundle string, f file) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, name := range f.since {
		u.since[name] = true
	}
	if f.Kind.Sumdb() {
		u.databases[f.DB] = true
		source := treeSource{database: f.DB, bundle: bundle}
		u.trees[source] = max(u.trees[source], treelink.Size(f.head))
	}
}

// addClusterTrees looks up the nodes' trees if any version is unverified. Call it after the import.
func (u *unverifiedSet) addClusterTrees(ctx context.Context, c *admincmd.Client) {
	if len(u.modules) == 0 {
		return
	}
	status, err := admincmd.Call(ctx, c, func(ctx context.Context, conn *admincmd.Conn) (*ringmodv1.StatusResponse, error) {
		return ringmodv1.NewAdminServiceClient(conn).Status(ctx, &ringmodv1.StatusRequest{})
	})
	if err != nil {
		fmt.Fprintf(c.ErrOut, "ringmod: cannot read the cluster's status, so the advice may be incomplete: %v\n", err)
	}
	for _, m := range status.GetMembers() {
		for _, db := range m.GetReport().GetChecksumDatabases() {
			u.trees[treeSource{database: db.GetName(), node: m.GetMember().GetId()}] = int64(db.GetRecords())
		}
	}
}

// linkAdvice returns the commands that link the trees of the bundles and the nodes.
func (u *unverifiedSet) linkAdvice(database string) string {
	var sizes []string
	for source, size := range u.trees {
		if source.database == database && size > 0 {
			sizes = append(sizes, strconv.FormatInt(size, 10))
		}
	}
	slices.Sort(sizes)
	return fmt.Sprintf("On a cluster with internet access, run:\n  ringmod export -o link.tar --link %s\nThen run here:\n  ringmod import link.tar %s",
		strings.Join(slices.Compact(sizes), ","), strings.Join(u.names, " "))
}

// missingProofOf reports whether e is a rejection for a missing proof, and which part is missing.
func missingProofOf(e *ringmodv1.ErrorDetail) (missing missingProof, ok bool) {
	p := wire.MissingProof(e)
	return missingProof{database: p.Database, record: p.Part == cacheapi.ProofRecord, unknown: p.Part == cacheapi.ProofUnknownVersion}, p.Part != 0
}

// add reports whether the error e rejects t because a proof is missing. If so, it records t's
// version, or increments u.overflow if a directory import has reached maxUnverified.
func (u *unverifiedSet) add(t target.Target, e *ringmodv1.ErrorDetail) bool {
	missing, ok := missingProofOf(e)
	if !ok {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case u.dir != "" && len(u.modules) >= maxUnverified:
		u.overflow++
	case t.Path != "":
		u.modules[t.Module()] = missing
	}
	return true
}

// maxUnverified limits the versions recorded for a directory import, which can be very large.
const maxUnverified = 10_000

func (u *unverifiedSet) explain(out io.Writer) {
	groups := map[missingProof][]string{}
	for m, missing := range u.modules {
		groups[missing] = append(groups[missing], m.String())
	}
	for missing, modules := range groups {
		slices.Sort(modules)
		fmt.Fprintf(out, "NOT STORED because they cannot be verified yet: %s.\n%s\n", admincmd.JoinSanitized(modules), u.advice(missing))
	}
	if u.overflow > 0 {
		fmt.Fprintf(out, "%d more were also not stored.\n", u.overflow)
	}
	if len(u.modules) > 0 {
		fmt.Fprintln(out, "Use --json to list every file.")
	}
}

func (u *unverifiedSet) advice(missing missingProof) string {
	var others []string // --since bundles that are not part of this import
	for _, name := range slices.Sorted(maps.Keys(u.since)) {
		if !slices.ContainsFunc(u.names, func(given string) bool { return filepath.Base(given) == name }) {
			others = append(others, name)
		}
	}
	database := admincmd.Sanitize(missing.database)
	switch {
	case missing.unknown:
		return fmt.Sprintf("They are not in the checksum database %s. If they are private, add their paths to --private on the nodes.", database)
	case u.dir != "":
		return fmt.Sprintf("The node cannot reach the checksum database %s, and %s has no proofs for them. If it is a node's directory, name those of all nodes in one command. Otherwise import them into a cluster with internet access, then transfer them with 'ringmod export'. If they are private, add their paths to --private on the nodes.", database, admincmd.Sanitize(u.dir))
	case len(u.databases) > 0 && !u.databases[missing.database]:
		return fmt.Sprintf("The nodes verify against %s, but the bundles have proofs from %s. Export them again with --sumdb %[1]s, or start the nodes with the --sumdb of the bundles.",
			database, admincmd.JoinSanitized(slices.Sorted(maps.Keys(u.databases))))
	case len(others) > 0:
		return fmt.Sprintf("Their proofs may be in %s, which was passed to export as --since. Import the bundles together: ringmod import %s %s\n"+
			"If you already have, the link between their proofs is missing. %s",
			admincmd.JoinSanitized(others), strings.Join(others, " "), strings.Join(u.names, " "), u.linkAdvice(missing.database))
	case missing.record:
		return fmt.Sprintf("No bundle has their records from the checksum database %s. Export them again without --sumdb off. If they are private, add their paths to --private on the nodes.", database)
	default:
		return fmt.Sprintf("Their proofs from the checksum database %s are not linked to those of other bundles. %s", database, u.linkAdvice(missing.database))
	}
}
