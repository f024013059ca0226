package sim

import (
	"fmt"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// coverageModel is the truth against which the answers to queries are checked: every download, every
// vulnerability record, and the events that limit what a cluster can know of them.
type coverageModel struct {
	zips         []*zipRequest
	advisories   []*advisory
	dependents   []*dependent
	purges       map[module.Version]*period // from the start of the purge to the end of its lift
	feeds        map[string]time.Time       // when all nodes were configured with each source
	snapshots    []time.Time                // check times of the imported snapshots
	disturbances periods                    // a member was down, frozen, partitioned, joining or leaving
	losses       []diskLoss
	answers      []*answer
}

// zipRequest is a client's request for a zip.
type zipRequest struct {
	period

	gateway   string
	booted    time.Time // start of the gateway's process
	version   module.Version
	reader    string
	status    int       // 0 without a complete response
	delivered time.Time // when the gateway's queue of download records was next seen empty
}

// mainFeed is the name of the main database in the model. The other sources are directories.
const mainFeed = "main"

// advisory is a vulnerability record.
type advisory struct {
	id, feed          string
	module            string
	introduced, fixed string
	malware, reviewed bool
	published         time.Time // when the source got the record, whether or not nodes could read it
	malformed         bool      // the source has had an unreadable form of the record
	stored            periods   // the record was on a disk that survives, after every node had reported it
}

func (a *advisory) affects(m module.Version) bool {
	return m.Path == a.module && semver.Compare(m.Version, a.introduced) >= 0 && semver.Compare(m.Version, a.fixed) < 0
}

// mayAffect is like affects, but lets a cluster assume the worst about a record that it cannot read.
func (a *advisory) mayAffect(m module.Version) bool {
	return a.affects(m) || a.malformed && m.Path == a.module
}

// denies reports whether "vulnerable: deny" refuses the affected versions.
func (a *advisory) denies() bool { return a.malware || a.reviewed }

// dependent is the import of a private module that requires a library.
type dependent struct {
	period // the end is zero unless the import was acknowledged

	version, requires module.Version
}

// diskLoss is the loss of a node's data directory.
type diskLoss struct {
	at        time.Time
	redundant bool // other nodes had a copy of every download record
	total     bool // no other node was left to notice the loss
}

// queryKind is a question that an operator asks.
type queryKind string

const (
	vulnsInUse queryKind = "vulns in use"
	vulnsGiven queryKind = "vulns of given versions"
	usesQuery  queryKind = "uses"
	listInUse  queryKind = "list --in-use"
	rulesCheck queryKind = "rules check"
)

// factKind is the meaning of an entry in an answer.
type factKind string

const (
	factFinding   factKind = "is affected by"
	factReader    factKind = "was downloaded by"
	factDependent factKind = "is required by"
	factInUse     factKind = "is in use"
	factDenied    factKind = "is denied"
)

// fact is an entry in an answer.
type fact struct {
	version module.Version
	kind    factKind
	name    string // of the record, reader or dependent
}

func (f fact) String() string { return fmt.Sprintf("%s %s %q", f.version, f.kind, f.name) }

// answer is the result of a query.
type answer struct {
	period

	kind     queryKind
	member   string
	booted   time.Time        // start of the member's process
	versions []module.Version // the versions that the query covers
	settled  bool             // the cluster has had time to recover from all faults

	err     error
	partial bool
	gaps    []*ringmodv1.Gap
	checked time.Time // when the answer's database was last compared with its sources
	facts   []fact
}

func (a *answer) complete() bool { return a.err == nil && !a.partial }

func (a *answer) add(path, version string, kind factKind, name string) {
	a.facts = append(a.facts, fact{module.Version{Path: path, Version: version}, kind, name})
}

func (a *answer) has(m module.Version, kind factKind) bool {
	return slices.ContainsFunc(a.facts, func(f fact) bool { return f.version == m && f.kind == kind })
}

// calmFor reports whether the cluster was undisturbed for d at some time between from and to.
func (m *coverageModel) calmFor(d time.Duration, from, to time.Time) bool {
	for _, p := range m.disturbances {
		if !p.overlaps(from, to) {
			continue
		}
		if p.from.Sub(from) >= d {
			return true
		}
		if from = p.to; from.IsZero() {
			return false
		}
	}
	return to.Sub(from) >= d
}
