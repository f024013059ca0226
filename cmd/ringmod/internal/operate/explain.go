package operate

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Explain tells where the files of a module belong, which nodes hold them, and how fetching
// them has failed.
func (c *Client) Explain(ctx context.Context, n modname.Name) error {
	req, err := explainRequest(n)
	if err != nil {
		return err
	}
	r, err := ask(ctx, c, ringmodv1.AdminServiceClient.Explain, req)
	if err != nil {
		return err
	}
	return c.Print(r, func() { printExplain(c.Out, n, r) })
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

// printExplain shows what is known of the objects that subject stands for: first in
// words, those of which the same is to be said together, then in detail.
func printExplain(out io.Writer, n modname.Name, r *ringmodv1.ExplainResponse) {
	subject := n.String()
	module := n.Version == "" && n.Target == "" // whose versions are listed
	var said []string
	kinds := map[string][]string{} // by what is said of them
	for _, x := range r.GetObjects() {
		text := summary(x)
		if kinds[text] == nil {
			said = append(said, text)
		}
		kinds[text] = append(kinds[text], kind(x).String())
	}
	for _, text := range said {
		which := listed(kinds[text])
		if len(said) == 1 && !module {
			which = Words(subject)
		}
		fmt.Fprintf(out, "%s: %s.\n", which, text)
	}
	if len(r.GetNear()) > 0 && r.GetHeld() == nil {
		fmt.Fprintln(out, strings.TrimSpace(like(r.GetNear())))
	}
	if archived := wordsOf(r.GetArchived()); len(archived) > 0 {
		if more := len(archived) - maxShown; more > 0 {
			archived = append(archived[:maxShown], Number(more, "other", "others"))
		}
		fmt.Fprintf(out, "In the archive, and restored on the next request: %s.\n", listed(archived))
	}
	for _, line := range advised(subject, r) {
		fmt.Fprintf(out, "%s.\n", line)
	}
	if module {
		printVersions(out, n.Path, r)
	}
	for _, x := range r.GetObjects() {
		printObject(out, x)
	}
}

func kind(x *ringmodv1.Explanation) target.Kind {
	t, _ := target.Parse(x.GetTarget()) // what is none is of no kind
	return t.Kind
}

// summary says what a developer wants to know of an object.
func summary(x *ringmodv1.Explanation) string {
	var told []string
	if t := x.GetTombstone(); t != nil {
		told = append(told, buried(t))
	}
	told = append(append(told, holders(x)...), filling(x)...)
	if r := refuser(x); r != nil {
		no := r.GetHolding().GetNegative()
		told = append(told, fmt.Sprintf("%s got \"not found\" %s ago and caches that for another %s: %s",
			Words(r.GetNodeId()), Age(no.GetAge()), Age(no.GetTtl()), Failure(no.GetError())))
	}
	if r := failed(x); r != nil {
		told = append(told, fmt.Sprintf("%s failed to fetch it %s ago: %s", Words(r.GetNodeId()), Age(r.GetLastErrorAge()), Failure(r.GetLastError())))
	}
	return strings.Join(append(told, absentees(x)...), "; ")
}

func buried(t *ringmodv1.Tombstone) string {
	text := "PURGED by " + cmp.Or(Words(t.GetOperator()), "an operator") + " " + Age(t.GetAge()) + " ago"
	if t.GetPrefix() {
		text += ", as part of the prefix " + Words(t.GetName())
	}
	if t.GetText() != "" {
		text += ", reason: " + Words(t.GetText())
	}
	return text
}

func holders(x *ringmodv1.Explanation) []string {
	var regions []string
	ids := map[string][]string{}
	sums := map[string]bool{}
	for _, r := range x.GetRanks() {
		if r.GetHolding().GetCopy() == nil {
			continue
		}
		region := Words(r.GetRegion())
		if ids[region] == nil {
			regions = append(regions, region)
		}
		ids[region] = append(ids[region], Words(r.GetNodeId()))
		sums[string(r.GetHolding().GetCopy().GetSha256())] = true
	}
	for i, region := range regions {
		regions[i] = strings.Join(ids[region], ", ") + " in region " + region
	}
	switch {
	case len(regions) == 0:
		return []string{"not cached on any node"}
	case len(sums) > 1 && kind(x).Immutable():
		return []string{"cached on " + listed(regions), "REPLICAS DIFFER"}
	default:
		return []string{"cached on " + listed(regions)}
	}
}

// where lists the nodes whose ranks are meant.
func where(x *ringmodv1.Explanation, is func(*ringmodv1.Rank) bool) (ids []string) {
	for _, r := range x.GetRanks() {
		if is(r) {
			ids = append(ids, Words(r.GetNodeId()))
		}
	}
	return ids
}

func filling(x *ringmodv1.Explanation) []string {
	ids := where(x, func(r *ringmodv1.Rank) bool { return r.GetHolding().GetFilling() })
	if len(ids) == 0 {
		return nil
	}
	return []string{"being fetched by " + listed(ids)}
}

// latest returns the rank that something happened to last, nil where it happened to none.
func latest(x *ringmodv1.Explanation, happened func(*ringmodv1.Rank) bool, ago func(*ringmodv1.Rank) *durationpb.Duration) (last *ringmodv1.Rank) {
	for _, r := range x.GetRanks() {
		if happened(r) && (last == nil || ago(r).AsDuration() < ago(last).AsDuration()) {
			last = r
		}
	}
	return last
}

// refuser returns the node that heard last that there is no such object, if one still
// believes it.
func refuser(x *ringmodv1.Explanation) *ringmodv1.Rank {
	return latest(x, func(r *ringmodv1.Rank) bool { return r.GetHolding().GetNegative() != nil },
		func(r *ringmodv1.Rank) *durationpb.Duration { return r.GetHolding().GetNegative().GetAge() })
}

// failed returns the node that failed last to fetch the object; nil where that is the
// absence just told, or where the object has been stored there since.
func failed(x *ringmodv1.Explanation) *ringmodv1.Rank {
	return latest(x, isOpen, (*ringmodv1.Rank).GetLastErrorAge)
}

// isOpen tells whether the last failure of a rank is news and older than no copy.
func isOpen(r *ringmodv1.Rank) bool {
	held := r.GetHolding().GetCopy()
	stored := held != nil && held.GetStoredAge().AsDuration() < r.GetLastErrorAge().AsDuration()
	return isNews(r) && !stored
}

// isNews tells whether the last failure of a rank is another one than the absence
// that it believes.
func isNews(r *ringmodv1.Rank) bool {
	no := r.GetHolding().GetNegative()
	return r.GetLastError() != nil && (no == nil || no.GetError().GetReason() != r.GetLastError().GetReason())
}

// absentees says which nodes that should hold a copy cannot be asked.
func absentees(x *ringmodv1.Explanation) []string {
	silent := where(x, func(r *ringmodv1.Rank) bool { return r.GetHolding() == nil && r.GetUp() })
	down := where(x, func(r *ringmodv1.Rank) bool { return r.GetHolding() == nil && !r.GetUp() })
	var told []string
	if len(silent) > 0 {
		told = append(told, listed(silent)+" did not respond")
	}
	switch {
	case len(x.GetRanks()) == 0:
		told = append(told, "the cluster has no nodes")
	case len(down) == 1:
		told = append(told, down[0]+" is down")
	case len(down) > 1:
		told = append(told, listed(down)+" are down")
	}
	return told
}

// Failure shows an error detail: what failed, and how.
func Failure(e *ringmodv1.ErrorDetail) string {
	text := Words(e.GetText())
	text = cmp.Or(text, lower(e.GetReason().String(), "REASON_"))
	if e.GetSource() != "" {
		text = Words(e.GetSource()) + ": " + text
	}
	if after := e.GetRetryAfter(); after.AsDuration() > 0 {
		text += ", retry in " + Age(after)
	}
	return strings.TrimSuffix(text, ".")
}

// printObject shows one object in detail: where it belongs, a row for each node,
// and what does not fit a row.
func printObject(out io.Writer, x *ringmodv1.Explanation) {
	home := Words(x.GetHomeRegion())
	home = cmp.Or(home, "none")
	fmt.Fprintf(out, "\n%s\n  partition %d, home region %s\n", Words(x.GetTarget()), x.GetPartition(), home)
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
	rank, up, coordinator := none, "up", none
	if r.Rank != nil {
		rank = fmt.Sprint(r.GetRank())
	}
	if !r.GetUp() {
		up = "DOWN"
	}
	if r.GetCoordinator() {
		coordinator = "yes"
	}
	row := []string{rank, r.GetNodeId(), r.GetRegion(), state(r.GetState()), up, coordinator, holds(r)}
	held := r.GetHolding().GetCopy()
	switch {
	case held == nil && mutable:
		return append(row, none, none, none)
	case held == nil:
		return append(row, none, none)
	case mutable:
		return append(row, short(held.GetSha256()), Age(held.GetAge()), Age(held.GetTtl()))
	default:
		return append(row, short(held.GetSha256()), Age(held.GetStoredAge())+" ago")
	}
}

func holds(r *ringmodv1.Rank) string {
	h := r.GetHolding()
	switch {
	case h == nil && r.GetUp():
		return "no response"
	case h == nil:
		return none
	case h.GetCopy() != nil:
		return Size(h.GetCopy().GetSize())
	case h.GetFilling():
		return "fetching"
	default:
		return "no"
	}
}

// short is enough of a hash to tell two apart.
func short(sum []byte) string { return hex.EncodeToString(sum[:min(len(sum), 6)]) }

// notes are what does not fit into rows: where copies come from and their hashes,
// the same for all once, and what went wrong.
func notes(x *ringmodv1.Explanation) []string {
	var lines []string
	origins := map[string][]string{} // nodes by what is to be said of their copies
	for _, r := range x.GetRanks() {
		text := origin(r.GetHolding().GetCopy())
		if text == "" {
			continue
		}
		if origins[text] == nil {
			lines = append(lines, text)
		}
		origins[text] = append(origins[text], Words(r.GetNodeId()))
	}
	if len(lines) > 1 {
		for i, text := range lines {
			lines[i] = listed(origins[text]) + ": " + text
		}
	}
	for _, r := range x.GetRanks() {
		if no := r.GetHolding().GetNegative(); no != nil {
			lines = append(lines, fmt.Sprintf("%s: not found %s ago, cached for another %s: %s", Words(r.GetNodeId()), Age(no.GetAge()), Age(no.GetTtl()), Failure(no.GetError())))
		}
		if isNews(r) {
			lines = append(lines, fmt.Sprintf("%s: last failure %s ago: %s", Words(r.GetNodeId()), Age(r.GetLastErrorAge()), Failure(r.GetLastError())))
		}
	}
	return lines
}

// origin says where a copy comes from and what vouches for it; "" where nothing is
// known.
func origin(c *ringmodv1.Copy) string {
	var parts []string
	add := func(part string) { parts = append(parts, part) }
	if c.GetUpstream() != "" {
		add("from " + Words(c.GetUpstream()))
	}
	if c.GetH1() != "" && c.GetVerified() {
		add(Words(c.GetH1()) + ", verified against the checksum database")
	} else if c.GetH1() != "" {
		add(Words(c.GetH1()) + ", not verified against a checksum database")
	}
	if c.GetPrivate() {
		add("private")
	}
	return strings.Join(parts, ", ")
}

// advised says what has changed upstream, and what the module's author says.
func advised(subject string, r *ringmodv1.ExplainResponse) []string {
	var lines []string
	for _, f := range r.GetFindings() {
		name := strings.TrimSuffix(Words(f.GetModule().GetPath())+"@"+Words(f.GetModule().GetVersion()), "@")
		lines = append(lines, name+" "+changedTo(f))
	}
	a := r.GetAdvice()
	if a == nil {
		return lines
	}
	says := "go.mod of " + Words(a.GetLatest())
	switch {
	case a.GetLatest() == "":
		return append(lines, "Retractions are unknown: the version list is not cached")
	case !a.GetKnown():
		return append(lines, "Retractions are unknown: the go.mod of the latest version, "+Words(a.GetLatest())+", is not cached or cannot be parsed")
	case a.GetDeprecated() != "":
		lines = append(lines, fmt.Sprintf("DEPRECATED by the %s: %s", says, strings.TrimSuffix(Words(a.GetDeprecated()), ".")))
	}
	_, version, _ := strings.Cut(subject, "@")
	for _, t := range a.GetRetractions() {
		what := Words(t.GetLow())
		if t.GetHigh() != t.GetLow() {
			what += " to " + Words(t.GetHigh())
		}
		if version != "" && what != version {
			what = Words(version) + " (in " + what + ")"
		}
		line := fmt.Sprintf("%s RETRACTED by the %s", what, says)
		if why := strings.TrimSuffix(Words(t.GetRationale()), "."); why != "" {
			line += ": " + why
		}
		lines = append(lines, line)
	}
	return lines
}

// changedTo says in words what has become of a version upstream.
func changedTo(f *ringmodv1.AuditFinding) string {
	if f.GetModule().GetVersion() == "" { // the host in its path has named another repository
		if f.GetClosedAge() != nil {
			return "resolves to " + Words(f.GetOldCommit()) + " again, as of " + Age(f.GetClosedAge()) + " ago"
		}
		if f.GetNewCommit() == "" {
			return fmt.Sprintf("NO LONGER RESOLVES to a repository, previously %s (%s, first seen %s ago); cached versions are still served, "+
				"but new versions cannot be found; if the host is gone, serve it from a gateway with --vanity-host",
				Words(f.GetOldCommit()), Words(f.GetSource()), Age(f.GetFirstSeenAge()))
		}
		return fmt.Sprintf("RESOLVES TO A DIFFERENT REPOSITORY, %s, previously %s (%s, first seen %s ago); new versions come from the new repository, and cached versions are still served",
			Words(f.GetNewCommit()), Words(f.GetOldCommit()), Words(f.GetSource()), Age(f.GetFirstSeenAge()))
	}
	what := "was DELETED upstream, previously commit " + commit(f.GetOldCommit())
	switch {
	case f.GetNewCommit() != "":
		what = fmt.Sprintf("was MOVED upstream from commit %s to %s", commit(f.GetOldCommit()), commit(f.GetNewCommit()))
	case f.GetOldCommit() == "":
		what = "was DELETED upstream"
	}
	what += fmt.Sprintf(" (%s, first seen %s ago)", Words(f.GetSource()), Age(f.GetFirstSeenAge()))
	return what + "; the cached version is still served"
}
