// Package policy parses the rules file and decides which module versions may be downloaded.
//
// It defines the order of evaluation, grace periods, exceptions, the modules that a catch-all pattern
// exempts, and the text of a denial. Package engine has the decisions that depend on a version's
// requirements, and package selection filters lists.
//
// It reads no clock and performs no I/O: callers supply the time, ages and vulnerabilities as
// Facts. docs/reference/files.md describes the file.
package policy

import (
	"fmt"
	"io"
	"slices"
	"time"
)

// Modules that Go itself and the vulnerability database depend on. Catch-all patterns exempt them.
const (
	toolchainModule = "golang.org/toolchain"
	vulnDBModule    = "golang.org/x/vulndb"
)

// Rules is a parsed rules file. It is immutable. A nil *Rules has no rules.
type Rules struct {
	rules  []*rule // in file order, followed by the exceptions
	count  int     // without the exceptions
	index  index
	bounds bounds
	digest string
}

// property is something that the first matching rule decides. The values are part of the digest,
// so a new one goes last.
type property uint8

const (
	access property = iota // deny or allow
	minAge
	vulnerable
	licenses
	numProperties
)

// effect is a rule's setting for one property.
type effect uint8

const (
	unset    effect = iota
	permit          // allow, min-age: 0, vulnerable: allow, licenses: any
	restrict        // deny, a positive min-age, vulnerable: deny, a list of licenses
)

// rule is a rule or an exception.
type rule struct {
	line             int
	include, exclude []string
	versions         versionSet // nil for all versions
	ranks            rankSet    // versions, in terms of Rules.bounds
	versionsText     string
	goVersions       bool // versions are Go releases
	reason           string

	effects       [numProperties]effect
	minAge, grace time.Duration
	licenses      []string // sorted results of licensescan.Family
	dryRun        bool

	exception  bool
	expires    time.Time
	advisories []string
}

// writeDigest writes everything that affects the rule's decisions. Releases must agree on the digest of
// a file, so the first line never changes, and a later property adds a line only if the rule sets it.
func (r *rule) writeDigest(w io.Writer) {
	fmt.Fprintf(w, "%q %q %q %q [%d %d %d] %d %d %t %d %q\n", r.include, r.exclude, r.versions, r.reason,
		r.effects[access], r.effects[minAge], r.effects[vulnerable], r.minAge, r.grace, r.dryRun, r.expires.Unix(), r.advisories)
	for p := vulnerable + 1; p < numProperties; p++ {
		switch {
		case r.effects[p] == unset:
		case p == licenses:
			fmt.Fprintf(w, "%q\n", r.licenses)
		default:
			fmt.Fprintf(w, "%d %d\n", p, r.effects[p])
		}
	}
}

// affectsDecide reports whether the rule sets a property other than licenses, which need the zip.
func (r *rule) affectsDecide() bool {
	effects := r.effects
	effects[licenses] = unset
	return effects != [numProperties]effect{}
}

// Digest identifies the rules. It does not depend on comments, layout or encoding. It is empty for nil.
func (r *Rules) Digest() string {
	if r == nil {
		return ""
	}
	return r.digest
}

// Len returns the number of rules, without exceptions.
func (r *Rules) Len() int {
	if r == nil {
		return 0
	}
	return r.count
}

// UsesAge reports whether any rule sets a minimum age.
func (r *Rules) UsesAge() bool { return r.restricts(minAge) }

// UsesVulnDB reports whether any rule denies vulnerable versions.
func (r *Rules) UsesVulnDB() bool { return r.restricts(vulnerable) }

// EnforcesVulns is like UsesVulnDB, but ignores dry runs.
func (r *Rules) EnforcesVulns() bool {
	return r != nil && slices.ContainsFunc(r.rules, func(r *rule) bool { return r.effects[vulnerable] == restrict && !r.dryRun })
}

func (r *Rules) restricts(p property) bool {
	return r != nil && slices.ContainsFunc(r.rules, func(r *rule) bool { return r.effects[p] == restrict })
}
