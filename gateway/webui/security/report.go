package security

import (
	"cmp"
	goversion "go/version"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/semver"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/vulndb"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// shownFindings is the number of a version's findings that are visible without expanding it.
	shownFindings = 3
	shownUsers    = 5
)

// report is the result of a query. It is shared, and immutable once it is built.
type report struct {
	// Versions has the most urgent versions, in that order. The counts cover all.
	Versions []*version
	// Advisories counts distinct IDs. The others count versions.
	Advisories, Vulnerable, Fixable, Malware int
	// Omitted counts the findings beyond maxFindings.
	Omitted   int
	Checked   time.Time
	Withdrawn bool
	Coverage  *ringmodv1.Coverage
	// Unused has the patterns for which nothing was checked, because they match no version in use.
	Unused []string
}

// version is a module version with its findings.
type version struct {
	Module, Version string
	Findings        []*ringmodv1.VulnFinding
	Malware         bool
	// Upgrade is the highest fixed version, or empty. It resolves Fixes of the findings.
	Upgrade  string
	Fixes    int
	Purged   bool
	LastUsed *timestamppb.Timestamp // accurate to a day

	RequiredBy                  []*ringmodv1.ModuleVersion
	Readers                     []*ringmodv1.Reader
	MoreRequiredBy, MoreReaders int
}

// Shown returns the findings that are always visible.
func (v *version) Shown() []*ringmodv1.VulnFinding {
	if len(v.Findings) <= shownFindings+1 {
		return v.Findings
	}
	return v.Findings[:shownFindings]
}

// Collapsed returns the other findings.
func (v *version) Collapsed() []*ringmodv1.VulnFinding { return v.Findings[len(v.Shown()):] }

// builder fills a report from findings that are sorted by module version.
type builder struct {
	*report

	db   *vulndb.Snapshot
	ids  map[string]bool
	last *version // may get more findings
	kept int      // findings in Versions
}

func (b *builder) add(f *ringmodv1.VulnFinding) {
	if b.last == nil || b.last.Module != f.GetModule() || b.last.Version != f.GetVersion() {
		b.endVersion()
		if b.kept > 2*maxFindings {
			b.trim()
		}
		b.last = &version{Module: f.GetModule(), Version: f.GetVersion(), LastUsed: f.GetLastUsed(), Purged: f.GetPurged()}
		b.last.RequiredBy, b.last.MoreRequiredBy = firstUsers(f.GetRequiredBy())
		b.last.Readers, b.last.MoreReaders = firstUsers(f.GetReaders())
	}
	// Each finding repeats the users of its version, which would dominate the size of a report.
	b.last.Findings = append(b.last.Findings, &ringmodv1.VulnFinding{
		Id: f.GetId(), Aliases: f.GetAliases(), Summary: f.GetSummary(), Reviewed: f.GetReviewed(), Malware: f.GetMalware(),
		Module: f.GetModule(), Fixed: f.GetFixed(), Packages: f.GetPackages(), Uncertain: f.GetUncertain(),
	})
	b.last.Malware = b.last.Malware || f.GetMalware()
	b.ids[f.GetId()] = true
}

func (b *builder) endVersion() {
	v := b.last
	if v == nil {
		return
	}
	v.findUpgrade(b.db)
	slices.SortFunc(v.Findings, func(a, b *ringmodv1.VulnFinding) int {
		return cmp.Or(sliceutil.TrueFirst(a.GetMalware(), b.GetMalware()), sliceutil.TrueFirst(a.GetFixed() != "", b.GetFixed() != ""),
			sliceutil.TrueFirst(a.GetReviewed(), b.GetReviewed()), strings.Compare(b.GetId(), a.GetId()))
	})
	b.Vulnerable++
	if v.Upgrade != "" {
		b.Fixable++
	}
	if v.Malware {
		b.Malware++
	}
	b.Versions, b.kept = append(b.Versions, v), b.kept+len(v.Findings)
}

// trim sorts the versions by urgency, and drops those beyond maxFindings.
func (b *builder) trim() {
	slices.SortStableFunc(b.Versions, func(a, b *version) int {
		return cmp.Or(sliceutil.TrueFirst(a.Malware, b.Malware), sliceutil.TrueFirst(a.Upgrade != "", b.Upgrade != ""), b.LastUsed.AsTime().Compare(a.LastUsed.AsTime()))
	})
	for n := len(b.Versions); b.kept > maxFindings && n > 1; n-- {
		dropped := len(b.Versions[n-1].Findings)
		b.Versions, b.kept, b.Omitted = slices.Delete(b.Versions, n-1, n), b.kept-dropped, b.Omitted+dropped
	}
}

func (b *builder) finish() {
	b.endVersion()
	b.trim()
	b.Advisories = len(b.ids)
}

func (v *version) findUpgrade(db *vulndb.Snapshot) {
	for _, f := range v.Findings {
		// The fix for a toolchain is a Go release. Each comparison treats two invalid versions as equal.
		// The fix in an uncertain finding may be a version of another module.
		if !f.GetUncertain() && cmp.Or(semver.Compare(f.GetFixed(), v.Upgrade), goversion.Compare(f.GetFixed(), v.Upgrade)) > 0 {
			v.Upgrade = f.GetFixed()
		}
	}
	v.Upgrade = db.Upgrade(v.Module, v.Upgrade)
	// An advisory with several ranges can affect a version above its own fix.
	remaining := db.Affecting(v.Module, v.Upgrade)
	for _, f := range v.Findings {
		if v.Upgrade != "" && f.GetFixed() != "" && !slices.ContainsFunc(remaining, func(m vulndb.Match) bool { return m.ID == f.GetId() }) {
			v.Fixes++
		}
	}
}

func firstUsers[T any](all []T) (first []T, more int) {
	n := min(len(all), shownUsers)
	return slices.Clone(all[:n]), len(all) - n
}
