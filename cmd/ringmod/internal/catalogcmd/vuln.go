package catalogcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Results of Vuln other than success.
var (
	ErrFindings = errors.New("affected versions found")
	ErrNoMatch  = errors.New("nothing was checked")
	ErrStale    = errors.New("the vulnerability database is too old")
)

const (
	versionsPerRequest = 1000
	maxSummary         = 100 // bytes in a table
)

// VulnOptions are the options of the vuln command.
type VulnOptions struct {
	// MaxAge limits the age of the database, if it is positive.
	MaxAge time.Duration
	// Rules has the exceptions that accept findings. It may be nil.
	Rules *policy.Rules
}

// Vuln prints the findings for a file, pattern or identifier, or for all versions in use without args.
func (c *Client) Vuln(ctx context.Context, args []string, stdin io.Reader, o VulnOptions) (err error) {
	sub := &subject{}
	if len(args) > 0 {
		if sub, err = parseSubject(args[0], stdin); err != nil {
			return err
		}
	}
	for _, note := range sub.notes {
		c.Warn("%s", admincmd.Sanitize(note))
	}
	s, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer s.close()
	result, err := findings(ctx, s, sub)
	if err != nil {
		return err
	}
	empty := sub.name != "" && len(sub.versions) == 0
	if sub.name == "" {
		empty, err = checkPatterns(ctx, s, sub.pattern, result)
	} else if sub.typed && len(result.GetFindings()) == 0 {
		err = checkPackagePath(ctx, s, sub.versions[0], result)
	}
	if err != nil {
		return err
	}
	found := applyExceptions(result.GetFindings(), o.Rules, time.Now())
	if err := c.output(result, func() [][]string { return findingRows(result) }, func() { c.showFindings(result, sub) }); err != nil {
		return err
	}
	c.explainFindings(result, sub, found, empty)
	if err = coverage.Check(result.GetCoverage()); err != nil && found > 0 {
		c.Warn("%v", err)
	}
	switch age := result.GetDatabase().GetAge(); {
	case o.MaxAge > 0 && age.AsDuration() > o.MaxAge:
		return fmt.Errorf("%w: it last changed %s ago, and --max-db-age is %s; check the nodes' --vulndb sources", ErrStale, admincmd.Age(age), admincmd.Age(durationpb.New(o.MaxAge)))
	case found > 0:
		return ErrFindings
	}
	return err
}

// findings returns all findings, those with a fix and the most recently used first.
func findings(ctx context.Context, s service, sub *subject) (*ringmodv1.VulnsResponse, error) {
	result := &ringmodv1.VulnsResponse{Coverage: coverage.New(sub.gaps...)}
	batches := slices.Collect(slices.Chunk(sub.versions, versionsPerRequest))
	var database *ringmodv1.VulnDBInfo
	if sub.name == "" {
		batches = append(batches, nil)
	} else if len(batches) == 0 {
		// A request without versions checks all versions in use, so only its database is relevant.
		p, err := s.vulns(ctx, &ringmodv1.VulnsRequest{PageSize: 1})
		if err != nil {
			return nil, err
		}
		database = p.GetDatabase()
	}
	var unchecked uint32
	for _, batch := range batches {
		if err := allPages(result, func(token string) (*ringmodv1.VulnsResponse, error) {
			p, err := s.vulns(ctx, &ringmodv1.VulnsRequest{Pattern: sub.pattern, Id: sub.id, Versions: batch, PageSize: pageSize, PageToken: token})
			if database == nil || p.GetDatabase().GetAge().AsDuration() > database.GetAge().AsDuration() {
				database = p.GetDatabase()
			}
			if token == "" { // every page repeats the number
				unchecked += p.GetUnchecked()
			}
			return p, err
		}); err != nil {
			return nil, err
		}
	}
	if database == nil {
		return nil, errors.New("the response names no vulnerability database; check that the server is a ringmod gateway or node")
	}
	result.Findings = slices.DeleteFunc(result.Findings, sub.outsideProgram)
	result.NextPageToken, result.Database, result.Total = "", database, uint32(len(result.GetFindings()))
	result.Unchecked = unchecked
	if unchecked > 0 {
		coverage.Merge(result.GetCoverage(), coverage.New(&ringmodv1.Gap{Reason: ringmodv1.GapReason_GAP_REASON_NO_ACCESS}))
	}
	slices.SortStableFunc(result.Findings, func(a, b *ringmodv1.VulnFinding) int {
		return cmp.Or(sliceutil.TrueFirst(a.GetFixed() != "", b.GetFixed() != ""),
			cmp.Compare(day(b.GetLastUsed()), day(a.GetLastUsed())), cmp.Compare(a.GetModule(), b.GetModule()))
	})
	return result, nil
}

func findingRows(r *ringmodv1.VulnsResponse) [][]string {
	rows := [][]string{{
		"module", "version", "id", "aliases", "fixed", "reviewed", "malware", "last_used", "readers", "required_by", "packages", "summary", "database_sources", "database_modified",
		"accepted", "exception_reason", "exception_expires", "purged", "uncertain",
	}}
	for _, f := range r.GetFindings() {
		rows = append(rows, []string{
			f.GetModule(), f.GetVersion(), f.GetId(), strings.Join(f.GetAliases(), " "), f.GetFixed(), strconv.FormatBool(f.GetReviewed()), strconv.FormatBool(f.GetMalware()),
			instant(f.GetLastUsed()), strings.Join(sliceutil.Map(f.GetReaders(), readerName), " "), strings.Join(sliceutil.Map(f.GetRequiredBy(), versionName), " "),
			strings.Join(f.GetPackages(), " "), f.GetSummary(), strings.Join(r.GetDatabase().GetSources(), " "), instant(r.GetDatabase().GetModified()),
			strconv.FormatBool(f.GetAccepted()), f.GetExceptionReason(), instant(f.GetExceptionExpires()), strconv.FormatBool(f.GetPurged()), strconv.FormatBool(f.GetUncertain()),
		})
	}
	return rows
}

func (c *Client) showFindings(r *ringmodv1.VulnsResponse, sub *subject) {
	t := &admincmd.Table{{"MODULE", "VERSION", "ID", "FIXED IN", "LAST USED", "USERS", "PACKAGES", "EXCEPTION", "SUMMARY"}}
	for _, f := range r.GetFindings() {
		summary := textfmt.Line(f.GetSummary(), maxSummary)
		switch {
		case f.GetMalware():
			summary = "[malware] " + summary
		case !f.GetReviewed():
			summary = "[unreviewed] " + summary
		}
		if f.GetUncertain() {
			summary = "[uncertain] " + summary
		}
		var lastUsed, users, packages string
		if sub.name == "" {
			lastUsed, users = day(f.GetLastUsed()), textfmt.List(append(sliceutil.Map(f.GetReaders(), readerName), sliceutil.Map(f.GetRequiredBy(), versionName)...))
		}
		if sub.id != "" || f.GetUncertain() {
			packages = textfmt.List(f.GetPackages())
		}
		t.Row(f.GetModule(), markPurged(f.GetVersion(), f.GetPurged()), f.GetId(), cmp.Or(f.GetFixed(), "no fix"), lastUsed, users, packages, describeException(f), summary)
	}
	c.printTable(t.Compact())
}

// explainFindings summarizes a result in which open findings are not accepted. If empty is set, there
// was no version to check.
func (c *Client) explainFindings(r *ringmodv1.VulnsResponse, sub *subject, open int, empty bool) {
	scope := "the versions in use"
	if sub.name != "" {
		scope = textfmt.Number(len(sub.versions)-int(r.GetUnchecked()), "version", "versions") + " from " + sub.name
	}
	switch n := len(r.GetFindings()); {
	case n > open:
		c.notef("%s in %s: %d accepted by an exception, %d not accepted.", textfmt.Number(n, "finding", "findings"), scope, n-open, open)
	case n > 0:
		c.notef("%s in %s.", textfmt.Number(n, "finding", "findings"), scope)
	case r.GetCoverage().GetPartial():
	case empty && sub.name == "":
		c.Warn("no version is in use, so nothing was checked; to check a project, run 'ringmod vuln go.mod'")
	case empty:
		c.Warn("%s needs no module version, so nothing was checked", admincmd.Sanitize(sub.name))
	default:
		c.notef("No findings in %s.", scope)
	}
	if open > 0 {
		c.notef("A finding means that a build requires an affected version, not that it calls the vulnerable code.")
		c.notef("Findings cover all listed versions on all platforms. To narrow them to calls, run govulncheck.")
	}
	if len(sub.goReleases) > 0 {
		c.notef("The standard library is checked as %s.", modlist.ToolchainPath)
	} else {
		c.notef("To check the standard library, run govulncheck.")
	}
	if n := countExpired(r.GetFindings()); n > 0 {
		c.Warn("the exception for %s has expired; upgrade, or change 'expires' in the rules file", textfmt.Number(n, "finding", "findings"))
	}
	if r.GetWithdrawn() {
		c.notef("%s has been withdrawn and affects no version.", sub.id)
	}
	if n := int(r.GetUnchecked()); n > 0 {
		c.Warn("skipped %s that your token cannot read; use a token with access to all dependencies", textfmt.Number(n, "version", "versions"))
	}
	db := r.GetDatabase()
	c.notef("Database: %s; last changed %s (%s ago).", strings.Join(db.GetSources(), ", "), day(db.GetModified()), admincmd.Age(db.GetAge()))
}
