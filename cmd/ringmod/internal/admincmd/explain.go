package admincmd

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Explain prints which nodes should store n's files, which nodes have them, and any fetch errors.
// It then fails if a node or the archive could not be consulted.
func (c *Client) Explain(ctx context.Context, n modname.Name) error {
	req, err := explainRequest(n)
	if err != nil {
		return err
	}
	r, err := invoke(ctx, c, ringmodv1.AdminServiceClient.Explain, req)
	if err != nil {
		return err
	}
	return cmp.Or(c.Print(r, func() { printExplain(c.Out, n, r) }), coverage.Check(r.GetCoverage()))
}

func explainRequest(n modname.Name) (*ringmodv1.ExplainRequest, error) {
	switch {
	case n.Below:
		return nil, fmt.Errorf("%s matches multiple modules; specify one", n)
	case n.Target != "":
		return &ringmodv1.ExplainRequest{Subject: &ringmodv1.ExplainRequest_Target{Target: n.Target}}, nil
	default:
		return &ringmodv1.ExplainRequest{Subject: &ringmodv1.ExplainRequest_Module{Module: versionOf(n)}}, nil
	}
}

// printExplain prints a summary, which groups objects with the same state, and then the details.
func printExplain(out io.Writer, n modname.Name, r *ringmodv1.ExplainResponse) {
	subject := n.String()
	wholeModule := n.Version == "" && n.Target == ""
	var summaries []string
	kinds := map[string][]string{} // object kinds by summary
	for _, x := range r.GetObjects() {
		text := summary(x)
		if kinds[text] == nil {
			summaries = append(summaries, text)
		}
		kinds[text] = append(kinds[text], kind(x).String())
	}
	for _, text := range summaries {
		label := textfmt.List(kinds[text])
		if len(summaries) == 1 && !wholeModule {
			label = Sanitize(subject)
		}
		fmt.Fprintf(out, "%s: %s.\n", label, text)
	}
	if len(r.GetNear()) > 0 && r.GetHeld() == nil {
		fmt.Fprintln(out, strings.TrimSpace(describeSimilar(r.GetNear())))
	}
	if archived := sliceutil.Map(r.GetArchived(), Sanitize); len(archived) > 0 {
		if more := len(archived) - maxShown; more > 0 {
			archived = append(archived[:maxShown], textfmt.Number(more, "other", "others"))
		}
		fmt.Fprintf(out, "In the archive, and restored on the next request: %s.\n", textfmt.List(archived))
	}
	for _, line := range advisories(subject, r) {
		fmt.Fprintf(out, "%s.\n", line)
	}
	for _, c := range r.GetChanges() {
		fmt.Fprintln(out, Sanitize(changelog.Summarize(c, subject)))
	}
	if wholeModule {
		printVersions(out, n.Path, r)
	}
	for _, x := range r.GetObjects() {
		printObject(out, x)
	}
}

func kind(x *ringmodv1.Explanation) target.Kind {
	t, _ := target.Parse(x.GetTarget()) // an invalid target yields the zero Kind
	return t.Kind
}

// summary describes the state of an object across all nodes in one line.
func summary(x *ringmodv1.Explanation) string {
	var parts []string
	if t := x.GetTombstone(); t != nil {
		parts = append(parts, describePurge(t))
	}
	parts = append(append(parts, describeCopies(x)...), describeFills(x)...)
	if r := latestNotFound(x); r != nil {
		negative := r.GetHolding().GetNegative()
		parts = append(parts, fmt.Sprintf("%s got \"not found\" %s ago and caches that for another %s: %s",
			Sanitize(r.GetNodeId()), Age(negative.GetAge()), Age(negative.GetTtl()), FormatError(negative.GetError())))
	}
	if r := latestFailure(x); r != nil {
		parts = append(parts, fmt.Sprintf("%s failed to fetch it %s ago: %s", Sanitize(r.GetNodeId()), Age(r.GetLastErrorAge()), FormatError(r.GetLastError())))
	}
	return strings.Join(append(parts, describeUnreachable(x)...), "; ")
}

func describePurge(t *ringmodv1.Tombstone) string {
	text := "PURGED by " + cmp.Or(Sanitize(t.GetOperator()), "an operator") + " " + Age(t.GetAge()) + " ago"
	if t.GetPrefix() {
		text += ", as part of the prefix " + Sanitize(t.GetName())
	}
	if t.GetText() != "" {
		text += ", reason: " + Sanitize(t.GetText())
	}
	return text
}

func describeCopies(x *ringmodv1.Explanation) []string {
	var regions []string
	ids := map[string][]string{}
	sums := map[string]bool{}
	for _, r := range x.GetRanks() {
		if r.GetHolding().GetCopy() == nil {
			continue
		}
		region := Sanitize(r.GetRegion())
		if ids[region] == nil {
			regions = append(regions, region)
		}
		ids[region] = append(ids[region], Sanitize(r.GetNodeId()))
		sums[string(r.GetHolding().GetCopy().GetSha256())] = true
	}
	for i, region := range regions {
		regions[i] = strings.Join(ids[region], ", ") + " in region " + region
	}
	switch {
	case len(regions) == 0 && len(describeUnreachable(x)) > 0:
		return []string{"not cached on any node that responded"}
	case len(regions) == 0:
		return []string{"not cached on any node"}
	case len(sums) > 1 && kind(x).Immutable():
		return []string{"cached on " + textfmt.List(regions), "REPLICAS DIFFER"}
	default:
		return []string{"cached on " + textfmt.List(regions)}
	}
}

func nodeIDs(x *ringmodv1.Explanation, match func(*ringmodv1.Rank) bool) (ids []string) {
	for _, r := range x.GetRanks() {
		if match(r) {
			ids = append(ids, Sanitize(r.GetNodeId()))
		}
	}
	return ids
}

func describeFills(x *ringmodv1.Explanation) []string {
	ids := nodeIDs(x, func(r *ringmodv1.Rank) bool { return r.GetHolding().GetFilling() })
	if len(ids) == 0 {
		return nil
	}
	return []string{"being fetched by " + textfmt.List(ids)}
}

func latest(x *ringmodv1.Explanation, match func(*ringmodv1.Rank) bool, age func(*ringmodv1.Rank) *durationpb.Duration) (last *ringmodv1.Rank) {
	for _, r := range x.GetRanks() {
		if match(r) && (last == nil || age(r).AsDuration() < age(last).AsDuration()) {
			last = r
		}
	}
	return last
}

func latestNotFound(x *ringmodv1.Explanation) *ringmodv1.Rank {
	return latest(x, func(r *ringmodv1.Rank) bool { return r.GetHolding().GetNegative() != nil },
		func(r *ringmodv1.Rank) *durationpb.Duration { return r.GetHolding().GetNegative().GetAge() })
}

func latestFailure(x *ringmodv1.Explanation) *ringmodv1.Rank {
	return latest(x, hasUnresolvedError, (*ringmodv1.Rank).GetLastErrorAge)
}

// hasUnresolvedError is like hasDistinctError, but ignores an error that predates the node's copy.
func hasUnresolvedError(r *ringmodv1.Rank) bool {
	cached := r.GetHolding().GetCopy()
	stored := cached != nil && cached.GetStoredAge().AsDuration() < r.GetLastErrorAge().AsDuration()
	return hasDistinctError(r) && !stored
}

// hasDistinctError reports whether a node's last fetch error differs from its cached "not found".
func hasDistinctError(r *ringmodv1.Rank) bool {
	negative := r.GetHolding().GetNegative()
	return r.GetLastError() != nil && (negative == nil || negative.GetError().GetReason() != r.GetLastError().GetReason())
}

func describeUnreachable(x *ringmodv1.Explanation) []string {
	unresponsive := nodeIDs(x, func(r *ringmodv1.Rank) bool { return r.GetHolding() == nil && r.GetUp() })
	down := nodeIDs(x, func(r *ringmodv1.Rank) bool { return r.GetHolding() == nil && !r.GetUp() })
	var parts []string
	if len(unresponsive) > 0 {
		parts = append(parts, textfmt.List(unresponsive)+" did not respond")
	}
	switch {
	case len(x.GetRanks()) == 0:
		parts = append(parts, "the cluster has no nodes")
	case len(down) == 1:
		parts = append(parts, down[0]+" is down")
	case len(down) > 1:
		parts = append(parts, textfmt.List(down)+" are down")
	}
	return parts
}

// FormatError formats an error detail as one line, with its source and retry delay.
func FormatError(e *ringmodv1.ErrorDetail) string {
	text := Sanitize(e.GetText())
	text = cmp.Or(text, enumName(e.GetReason().String(), "REASON_"))
	if e.GetSource() != "" {
		text = Sanitize(e.GetSource()) + ": " + text
	}
	if after := e.GetRetryAfter(); after.AsDuration() > 0 {
		text += ", retry in " + Age(after)
	}
	return strings.TrimSuffix(text, ".")
}

func printObject(out io.Writer, x *ringmodv1.Explanation) {
	home := Sanitize(x.GetHomeRegion())
	home = cmp.Or(home, "none")
	fetchers := "home region " + home
	if own := x.GetSelfFetchingRegions(); len(own) > 0 {
		fetchers = "fetched in " + Sanitize(textfmt.List(own)) + " for local clients, otherwise in " + fetchers
	}
	fmt.Fprintf(out, "\n%s\n  partition %d, %s\n", Sanitize(x.GetTarget()), x.GetPartition(), fetchers)
	mutable := !kind(x).Immutable()
	titles := []string{"RANK", "NODE", "REGION", "STATE", "UP", "COORDINATOR", "CACHED", "SHA256", "STORED"}
	if mutable {
		titles = append(titles[:8], "AGE", "FRESH FOR")
	}
	t := newTable(titles...)
	for _, r := range x.GetRanks() {
		t.Row(cells(r, mutable)...)
	}
	t.Print(out, "  ")
	for _, line := range notes(x) {
		fmt.Fprintf(out, "  %s\n", line)
	}
}

func cells(r *ringmodv1.Rank, mutable bool) []string {
	rank, up, coordinator := emptyCell, "up", emptyCell
	if r.Rank != nil {
		rank = fmt.Sprint(r.GetRank())
	}
	if !r.GetUp() {
		up = "DOWN"
	}
	if r.GetCoordinator() {
		coordinator = "yes"
	}
	row := []string{rank, r.GetNodeId(), r.GetRegion(), stateName(r.GetState()), up, coordinator, cachedCell(r)}
	cached := r.GetHolding().GetCopy()
	switch {
	case cached == nil && mutable:
		return append(row, emptyCell, emptyCell, emptyCell)
	case cached == nil:
		return append(row, emptyCell, emptyCell)
	case mutable:
		return append(row, shortHash(cached.GetSha256()), Age(cached.GetAge()), Age(cached.GetTtl()))
	default:
		return append(row, shortHash(cached.GetSha256()), Age(cached.GetStoredAge())+" ago")
	}
}

func cachedCell(r *ringmodv1.Rank) string {
	h := r.GetHolding()
	switch {
	case h == nil && r.GetUp():
		return "no response"
	case h == nil:
		return emptyCell
	case h.GetCopy() != nil:
		return textfmt.Size(h.GetCopy().GetSize())
	case h.GetFilling():
		return "fetching"
	default:
		return "no"
	}
}

func shortHash(sum []byte) string { return hex.EncodeToString(sum[:min(len(sum), 6)]) }

// notes returns the lines below an object's table: the sources of its copies, and node errors.
func notes(x *ringmodv1.Explanation) []string {
	var lines []string
	origins := map[string][]string{} // node IDs by origin text
	for _, r := range x.GetRanks() {
		text := origin(r.GetHolding().GetCopy())
		if text == "" {
			continue
		}
		if origins[text] == nil {
			lines = append(lines, text)
		}
		origins[text] = append(origins[text], Sanitize(r.GetNodeId()))
	}
	if len(lines) > 1 {
		for i, text := range lines {
			lines[i] = textfmt.List(origins[text]) + ": " + text
		}
	}
	for _, r := range x.GetRanks() {
		if negative := r.GetHolding().GetNegative(); negative != nil {
			lines = append(lines, fmt.Sprintf("%s: not found %s ago, cached for another %s: %s", Sanitize(r.GetNodeId()), Age(negative.GetAge()), Age(negative.GetTtl()), FormatError(negative.GetError())))
		}
		if hasDistinctError(r) {
			lines = append(lines, fmt.Sprintf("%s: last failure %s ago: %s", Sanitize(r.GetNodeId()), Age(r.GetLastErrorAge()), FormatError(r.GetLastError())))
		}
	}
	return lines
}

func origin(c *ringmodv1.Copy) string {
	var parts []string
	add := func(part string) { parts = append(parts, part) }
	if c.GetUpstream() != "" {
		add("from " + Sanitize(c.GetUpstream()))
	}
	if c.GetH1() != "" && c.GetVerified() {
		add(Sanitize(c.GetH1()) + ", verified against the checksum database")
	} else if c.GetH1() != "" {
		add(Sanitize(c.GetH1()) + ", not verified against a checksum database")
	}
	if c.GetPrivate() {
		add("private")
	}
	return strings.Join(parts, ", ")
}

// advisories returns lines about the audit findings, deprecation and retractions in r.
func advisories(subject string, r *ringmodv1.ExplainResponse) []string {
	var lines []string
	for _, f := range r.GetFindings() {
		name := strings.TrimSuffix(Sanitize(f.GetModule().GetPath())+"@"+Sanitize(f.GetModule().GetVersion()), "@")
		lines = append(lines, name+" "+describeFinding(f))
	}
	a := r.GetAdvice()
	if a == nil {
		return lines
	}
	source := "go.mod of " + Sanitize(a.GetLatest())
	switch {
	case a.GetLatest() == "":
		return append(lines, "Retractions are unknown: the version list is not cached")
	case !a.GetKnown():
		return append(lines, "Retractions are unknown: the go.mod of the latest version, "+Sanitize(a.GetLatest())+", is not cached or cannot be parsed")
	case a.GetDeprecated() != "":
		lines = append(lines, fmt.Sprintf("DEPRECATED by the %s: %s", source, strings.TrimSuffix(Sanitize(a.GetDeprecated()), ".")))
	}
	_, version, _ := strings.Cut(subject, "@")
	for _, t := range a.GetRetractions() {
		versions := Sanitize(t.GetLow())
		if t.GetHigh() != t.GetLow() {
			versions += " to " + Sanitize(t.GetHigh())
		}
		if version != "" && versions != version {
			versions = Sanitize(version) + " (in " + versions + ")"
		}
		line := fmt.Sprintf("%s RETRACTED by the %s", versions, source)
		if rationale := strings.TrimSuffix(Sanitize(t.GetRationale()), "."); rationale != "" {
			line += ": " + rationale
		}
		lines = append(lines, line)
	}
	return lines
}

// describeFinding returns the text to print after the module or version, such as "was MOVED".
func describeFinding(f *ringmodv1.AuditFinding) string {
	if f.GetModule().GetVersion() == "" { // the finding is about the repository that the module path resolves to
		if f.GetClosedAge() != nil {
			return "resolves to " + Sanitize(f.GetOldCommit()) + " again, as of " + Age(f.GetClosedAge()) + " ago"
		}
		if f.GetNewCommit() == "" {
			return fmt.Sprintf("NO LONGER RESOLVES to a repository, previously %s (%s, first seen %s ago); cached versions are still served, "+
				"but new versions cannot be found; if the host is gone, serve it from a gateway with --vanity-host",
				Sanitize(f.GetOldCommit()), Sanitize(f.GetSource()), Age(f.GetFirstSeenAge()))
		}
		return fmt.Sprintf("RESOLVES TO A DIFFERENT REPOSITORY, %s, previously %s (%s, first seen %s ago); new versions come from the new repository, and cached versions are still served",
			Sanitize(f.GetNewCommit()), Sanitize(f.GetOldCommit()), Sanitize(f.GetSource()), Age(f.GetFirstSeenAge()))
	}
	text := "was DELETED upstream, previously commit " + shortCommit(f.GetOldCommit())
	switch {
	case f.GetNewCommit() != "":
		text = fmt.Sprintf("was MOVED upstream from commit %s to %s", shortCommit(f.GetOldCommit()), shortCommit(f.GetNewCommit()))
	case f.GetOldCommit() == "":
		text = "was DELETED upstream"
	}
	text += fmt.Sprintf(" (%s, first seen %s ago)", Sanitize(f.GetSource()), Age(f.GetFirstSeenAge()))
	return text + "; the cached version is still served"
}
