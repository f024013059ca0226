package security

import (
	"cmp"
	goversion "go/version"
	"slices"
	"strings"

	"golang.org/x/mod/semver"
	"google.golang.org/protobuf/types/known/timestamppb"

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
	// Versions is ordered by urgency.
	Versions []*version
	// Advisories counts distinct IDs. Fixable and Malware count versions.
	Advisories, Fixable, Malware int
	// Omitted counts the findings beyond maxFindings.
	Omitted   int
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

// group fills the report from findings that are sorted by module version.
func (r *report) group(findings []*ringmodv1.VulnFinding, db *vulndb.Snapshot) {
	ids := map[string]bool{}
	var last *version
	for _, f := range findings {
		if last == nil || last.Module != f.GetModule() || last.Version != f.GetVersion() {
			last = &version{Module: f.GetModule(), Version: f.GetVersion(), LastUsed: f.GetLastUsed(), Purged: f.GetPurged()}
			last.RequiredBy, last.MoreRequiredBy = firstUsers(f.GetRequiredBy())
			last.Readers, last.MoreReaders = firstUsers(f.GetReaders())
			r.Versions = append(r.Versions, last)
		}
		// Each finding repeats the users of its version, which would dominate the size of a report.
		last.Findings = append(last.Findings, &ringmodv1.VulnFinding{
			Id: f.GetId(), Aliases: f.GetAliases(), Summary: f.GetSummary(), Reviewed: f.GetReviewed(), Malware: f.GetMalware(),
			Module: f.GetModule(), Fixed: f.GetFixed(), Packages: f.GetPackages(), Uncertain: f.GetUncertain(),
		})
		last.Malware = last.Malware || f.GetMalware()
		ids[f.GetId()] = true
	}
	r.Advisories = len(ids)
	for _, v := range r.Versions {
		v.findUpgrade(db)
		slices.SortFunc(v.Findings, func(a, b *ringmodv1.VulnFinding) int {
			return cmp.Or(trueFirst(a.GetMalware(), b.GetMalware()), trueFirst(a.GetFixed() != "", b.GetFixed() != ""),
				trueFirst(a.GetReviewed(), b.GetReviewed()), strings.Compare(b.GetId(), a.GetId()))
		})
		if v.Upgrade != "" {
			r.Fixable++
		}
		if v.Malware {
			r.Malware++
		}
	}
	slices.SortStableFunc(r.Versions, func(a, b *version) int {
		return cmp.Or(trueFirst(a.Malware, b.Malware), trueFirst(a.Upgrade != "", b.Upgrade != ""), b.LastUsed.AsTime().Compare(a.LastUsed.AsTime()))
	})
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

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
