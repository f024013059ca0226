package bundle

import (
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/operate"
	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/node/admin"
	"github.com/ringmod/ringmod/node/sumdb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// unproven is why a file was not stored for want of a proof. It is said of all of them together.
type unproven struct{ error }

// lack is what an import could not verify, and what it needs for that.
type lack struct {
	names  []string // of the bundles
	folder string   // that is imported in place of bundles

	mu        sync.Mutex                 // guards what follows
	more      int                        // that wait and are not in modules
	since     map[string]bool            // bundles whose files these leave out
	databases map[string]bool            // of the proofs in the bundles
	modules   map[module.Version]missing // that wait
}

func newLack(names []string, folder string) *lack {
	return &lack{names: names, folder: folder, since: map[string]bool{}, databases: map[string]bool{}, modules: map[module.Version]missing{}}
}

// missing is what a module version waits for.
type missing struct {
	database string
	record   bool // its own record; false: a part of the tree that proves it
	unknown  bool // the database has no record of it
}

// note takes down what a file tells of its bundle.
func (l *lack) note(f file) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range f.since {
		l.since[name] = true
	}
	if f.Kind.Sumdb() {
		l.databases[f.DB] = true
	}
}

// wanted returns the part of a proof that a refused file lacked.
func wanted(e *ringmodv1.ErrorDetail) (why missing, ok bool) {
	p := wire.MissingProof(e)
	if p.Part == 0 {
		p = legacyMissingProof(e.GetText())
	}
	return missing{database: p.Database, record: p.Part == cache.ProofRecord, unknown: p.Part == cache.ProofUnknownVersion}, p.Part != 0
}

// legacyMissingProof reads the error text of nodes that predate ErrorDetail.missing_proof.
func legacyMissingProof(text string) cache.MissingProof {
	if text, ok := strings.CutSuffix(text, sumdb.IfPrivate); ok {
		database, _, _ := strings.Cut(strings.TrimPrefix(text, "checksum database "), " ")
		return cache.MissingProof{Database: database, Part: cache.ProofUnknownVersion}
	}
	if name, ok := strings.CutPrefix(text, admin.NotInBundle); ok {
		if t, err := target.Parse(name); err == nil {
			return cache.MissingFile(t)
		}
	}
	return cache.MissingProof{}
}

// proof tells whether a file was refused for want of a proof.
func (l *lack) proof(t target.Target, e *ringmodv1.ErrorDetail) bool {
	why, ok := wanted(e)
	if !ok {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.folder != "" && len(l.modules) >= maxNamed:
		l.more++
	case t.Path != "":
		l.modules[t.Module()] = why
	}
	return true
}

// maxNamed bounds what is kept of a folder, which may be large.
const maxNamed = 10_000

// explain says which modules wait, for what, and how to get it.
func (l *lack) explain(out io.Writer) {
	groups := map[missing][]string{}
	for m, why := range l.modules {
		groups[why] = append(groups[why], m.String())
	}
	for why, modules := range groups {
		slices.Sort(modules)
		fmt.Fprintf(out, "NOT STORED because they cannot be verified yet: %s.\n%s\n", operate.Listed(modules), l.cure(why))
	}
	if l.more > 0 {
		fmt.Fprintf(out, "%d more were also not stored.\n", l.more)
	}
	if len(l.modules) > 0 {
		fmt.Fprintln(out, "Use --json to list every file.")
	}
}

// cure says what is missing and what to do about it.
func (l *lack) cure(why missing) string {
	var others []string // that these bundles build on, and are not among them
	for _, name := range slices.Sorted(maps.Keys(l.since)) {
		if !slices.ContainsFunc(l.names, func(given string) bool { return filepath.Base(given) == name }) {
			others = append(others, name)
		}
	}
	database := operate.Words(why.database)
	switch {
	case why.unknown:
		return fmt.Sprintf("They are not in the checksum database %s. If they are private, add their paths to --private on the nodes.", database)
	case l.folder != "":
		return fmt.Sprintf("The node cannot reach the checksum database %s, and %s has no proofs for them. Import them into a cluster with internet access, then transfer them with 'ringmod export'. If they are private, add their paths to --private on the nodes.", database, operate.Words(l.folder))
	case len(l.databases) > 0 && !l.databases[why.database]:
		return fmt.Sprintf("The nodes verify against %s, but the bundles have proofs from %s. Export them again with --sumdb %[1]s, or start the nodes with the --sumdb of the bundles.",
			database, operate.Listed(slices.Sorted(maps.Keys(l.databases))))
	case len(others) > 0:
		return fmt.Sprintf("Their proofs are in %s, which was passed to export as --since. Import the bundles together: ringmod import %s %s",
			operate.Listed(others), strings.Join(others, " "), strings.Join(l.names, " "))
	case why.record:
		return fmt.Sprintf("No bundle has their records from the checksum database %s. Export them again without --sumdb off. If they are private, add their paths to --private on the nodes.", database)
	default:
		return fmt.Sprintf("Proofs from the checksum database %s are missing. Import these bundles and the earlier ones in a single command.", database)
	}
}
