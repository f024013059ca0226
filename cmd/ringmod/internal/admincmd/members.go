package admincmd

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// membersTable returns a table of the members and of the gateways that use --view-from.
func membersTable(r *ringmodv1.StatusResponse) *Table {
	t := newTable("MEMBER", "ROLE", "REGION", "ZONE", "STATE", "UP", "RTT", "VERSION", "DISK", "OBJECTS", "REQUESTS", "ERRORS", "RULES", "TOKENS", "SETTINGS", "GATEWAY")
	gateways := gatewaysOf(r)
	reports := slices.Collect(maps.Values(gateways))
	anyRules, anyTokens := health.AnyRules(reports), health.AnyTokens(reports)
	gatewayCells := func(g *ringmodv1.GatewayReport) []string {
		var rules, tokens string
		if g != nil && anyRules {
			rules = health.RulesLabel(g)
		}
		if g != nil && anyTokens {
			tokens = health.TokensLabel(g)
		}
		return []string{rules, tokens, settingsCell(g.GetSettings()), presence.GatewayAddress(g)}
	}
	for _, m := range presence.Members(r) {
		e, state := m.GetMember(), stateName(m.GetMember().GetState())+rebalanceProgress(m)
		if e.GetReadOnly() || m.GetReport().GetDiskReadOnly() {
			state += ", read-only"
		}
		if mode := health.FetchMode(m); mode != ring.FetchNearest && health.AnnouncesFetchMode(m) {
			state += ", fetch " + mode.String()
		}
		if m.GetReport().GetCopyAll() != nil {
			state += ", copy all"
		}
		up := "up "
		if !m.GetUp() {
			up = "DOWN "
		}
		row := []string{e.GetId(), enumName(e.GetRole().String(), "ROLE_"), e.GetRegion(), e.GetZone(), state, up + Age(m.GetSince()), formatRTT(m.GetRtt()), versionCell(m)}
		t.Row(slices.Concat(row, storageCells(m), trafficCells(gateways[e.GetId()]), gatewayCells(gateways[e.GetId()]))...)
		delete(gateways, e.GetId())
	}
	for _, id := range slices.Sorted(maps.Keys(gateways)) {
		g := gateways[id]
		row := []string{id, "gateway", g.GetRegion(), "", "following", "up " + emptyCell, "", shortVersion(g.GetVersion())}
		t.Row(slices.Concat(row, storageCells(nil), trafficCells(g), gatewayCells(g))...)
	}
	for _, g := range presence.DownGateways(r) {
		if !slices.ContainsFunc(r.GetMembers(), func(m *ringmodv1.MemberStatus) bool { return m.GetMember().GetId() == g.GetId() }) {
			row := []string{g.GetId(), "gateway", g.GetRegion(), "", "following", "DOWN " + Age(g.GetAge()), "", ""}
			t.Row(slices.Concat(row, storageCells(nil), trafficCells(nil), []string{"", "", "", presence.HostAddress(g.GetHost(), g.GetAddress())})...)
		}
	}
	return t.Compact()
}

// settingsCell shows a gateway's shared settings, and whether it has --own-settings.
func settingsCell(s *ringmodv1.SettingsSummary) string {
	var parts []string
	if s.GetNumber() > 0 {
		parts = append(parts, fmt.Sprint("revision ", s.GetNumber()))
	}
	if s.GetIntended() {
		parts = append(parts, "may differ")
	}
	return strings.Join(parts, ", ")
}

// backlogTable lists members with a differing view, quarantined files, or data to copy or archive.
func backlogTable(r *ringmodv1.StatusResponse) *Table {
	t := newTable("MEMBER", "VIEW", "QUARANTINED", "HINTS", "REPLICATION LAG", "MISSING", "PARTITIONS", "UNARCHIVED", "ARCHIVE LAG", "UNCOPIED", "COPY LAG")
	for _, m := range r.GetMembers() {
		report, missing := m.GetReport(), ""
		if report.GetPartitionsLacking() > 0 {
			missing = textfmt.Size(report.GetBytesLacking())
		}
		row := []string{viewCell(r, m), formatNonZero(report.GetQuarantined()), formatNonZero(report.GetHints()), Age(report.GetReplicationLag()), missing, formatNonZero(uint64(report.GetPartitionsLacking()))}
		row = slices.Concat(row, archiveCells(report.GetArchive()), copyCells(report.GetCopyAll()))
		if slices.ContainsFunc(row, func(cell string) bool { return cell != "" && cell != emptyCell }) {
			t.Row(slices.Concat([]string{m.GetMember().GetId()}, row)...)
		}
	}
	return t.Compact()
}

func copyCells(r *ringmodv1.CopyReport) []string {
	switch {
	case r == nil:
		return make([]string, 2)
	case r.GetCaughtUp():
		return []string{textfmt.Size(r.GetMissingBytes()), Age(r.GetLag())}
	case r.GetMissingBytes() == 0:
		return []string{"unknown", "unknown"}
	}
	return []string{textfmt.Size(r.GetMissingBytes()), "unknown"}
}

// edgesTable lists the gateways with a disk cache.
func edgesTable(r *ringmodv1.StatusResponse) *Table {
	t := newTable("EDGE", "DISK CACHE", "ZIPS SERVED", "HIT RATIO", "LAST CONTACT")
	for _, g := range presence.Gateways(r) {
		if d := g.GetDiskCache(); d != nil {
			t.Row(g.GetId(), textfmt.Size(d.GetUsed())+" of "+textfmt.Size(d.GetLimit()), strconv.FormatUint(d.GetDownloads(), 10),
				fmt.Sprintf("%.0f%%", 100*health.HitRatio(d)), Age(g.GetAge())+" ago")
		}
	}
	for _, g := range presence.DownGateways(r) {
		if g.GetDiskCache() {
			t.Row(g.GetId(), "", "", "", Age(g.GetAge())+" ago")
		}
	}
	return t
}

func archiveCells(a *ringmodv1.ArchiveReport) []string {
	if a.GetObjects() == 0 {
		return make([]string, 2)
	}
	return []string{textfmt.Size(a.GetBytes()), Age(a.GetLag())}
}

func gatewaysOf(r *ringmodv1.StatusResponse) map[string]*ringmodv1.GatewayReport {
	all := make(map[string]*ringmodv1.GatewayReport)
	for _, g := range presence.Gateways(r) {
		all[g.GetId()] = g
	}
	return all
}

func storageCells(m *ringmodv1.MemberStatus) []string {
	r := m.GetReport()
	if m.GetMember().GetRole() != ringmodv1.Role_ROLE_NODE || r == nil {
		return make([]string, 2)
	}
	disk := textfmt.Size(r.GetDiskUsed() + r.GetCloneBytes())
	if r.GetDiskLimit() > 0 {
		disk += " of " + textfmt.Size(r.GetDiskLimit())
	}
	if r.GetClones() > 0 {
		disk += fmt.Sprintf(" (%s in %s)", textfmt.Size(r.GetCloneBytes()), textfmt.Number(int(r.GetClones()), "clone", "clones"))
	}
	return []string{disk, strconv.FormatUint(r.GetObjects(), 10)}
}

// trafficCells returns a gateway's request and failure counts for the last 5 minutes.
func trafficCells(g *ringmodv1.GatewayReport) []string {
	if g == nil {
		return make([]string, 2)
	}
	return []string{strconv.FormatUint(g.GetRequests(), 10), strconv.FormatUint(g.GetFailures(), 10)}
}

func formatNonZero(n uint64) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatUint(n, 10)
}

// rebalanceProgress returns a joining or leaving member's progress, such as " 40%", or "".
func rebalanceProgress(m *ringmodv1.MemberStatus) string {
	r := m.GetReport()
	if r == nil || r.MovedPerMille == nil {
		return ""
	}
	return fmt.Sprintf(" %d%%", min(r.GetMovedPerMille(), 1000)/10)
}

func versionCell(m *ringmodv1.MemberStatus) string {
	if m.GetUp() && m.GetReport() == nil && m.GetMember().GetGrpcAddress() != "" {
		return "no response"
	}
	return shortVersion(cmp.Or(m.GetReport().GetVersion(), m.GetVersion()))
}

// shortVersion keeps only the last part of a long version (the commit hash of an untagged build).
func shortVersion(version string) string {
	const maxLen = 16
	if i := strings.LastIndexByte(version, '-'); len(version) > maxLen && i >= 0 {
		return version[i+1:]
	}
	return version
}

// viewCell returns a member's view digest only if it differs from that of the queried member.
func viewCell(r *ringmodv1.StatusResponse, m *ringmodv1.MemberStatus) string {
	report, seq := m.GetReport(), r.GetView().GetViewSeq()
	if report == nil || seq == 0 || report.GetViewDigest() == r.GetView().GetViewDigest() && report.GetViewSeq() > 0 {
		return ""
	}
	return formatView(report.GetViewDigest(), report.GetViewSeq()) + " DIFFERS"
}

func formatView(digest, seq uint64) string {
	if seq == 0 {
		return "none"
	}
	return fmt.Sprintf("%08x", digest>>32)
}

// maxHostRows limits the rows of the upstream host table. JSON output includes all hosts.
const maxHostRows = 16

func hostsTable(r *ringmodv1.StatusResponse) *Table {
	t := newTable("UPSTREAM HOST", "STATE", "RETRY IN", "REQUESTS", "PER SECOND", "LAST ERROR", "ERROR AGE")
	hosts := hostRows(r)
	for _, h := range hosts[:min(len(hosts), maxHostRows)] {
		retryIn := ""
		if h.GetHeld() != nil {
			retryIn = Age(h.GetHeld())
		}
		t.Row(h.GetHost(), h.state, retryIn, strconv.FormatUint(h.GetRequests(), 10), fmt.Sprintf("%.1f", h.GetRate()),
			h.GetLastError(), Age(h.GetLastErrorAge()))
	}
	if more := len(hosts) - maxHostRows; more > 0 {
		t.Row(fmt.Sprintf("(%d more)", more), "", "", "", "", "", "")
	}
	return t.Compact()
}

// hostStates lists the states in the upstream host table, from best to worst.
var hostStates = []string{"unchecked", "up", "throttled", "NO RESPONSE", "ONLY 404", "WRONG CONTENT", "FAILING", "LOGIN REJECTED", "DOWN"}

// hostRow is a row of the upstream host table.
type hostRow struct {
	*ringmodv1.HostReport

	state string // one of hostStates
}

func (h hostRow) severity() int { return slices.Index(hostStates, h.state) }

// hostRows returns one row for each host, however its name is spelled. Hosts in the worst state come first.
func hostRows(r *ringmodv1.StatusResponse) []hostRow {
	rows := make(map[string]hostRow)
	for _, h := range aggregateHosts(r) {
		// Each spelling gets its own state first: a web server that responds says nothing about git on the same host.
		row := hostRow{h, hostState(h)}
		h.Host = canonicalHost(h.GetHost())
		if row.state == "up" {
			row.state = cmp.Or(applyProblems(r, h), row.state)
		}
		if other, ok := rows[h.GetHost()]; ok {
			// A host that offers git only over SSH has no web server, which is no problem. Its bare name is sorted first.
			isUnreachable := row.state == "DOWN" || row.state == "NO RESPONSE"
			if isUnreachable && other.state == "up" && r.GetHealth().GetVerdict() == verdictOK {
				continue
			}
			addHostReport(h, other.HostReport)
			if other.severity() > row.severity() {
				row.state = other.state
			}
		}
		rows[h.GetHost()] = row
	}
	return slices.SortedFunc(maps.Values(rows), func(a, b hostRow) int {
		return cmp.Or(cmp.Compare(b.severity(), a.severity()), cmp.Compare(b.GetRequests(), a.GetRequests()), cmp.Compare(a.GetHost(), b.GetHost()))
	})
}

// canonicalHost returns host in lower case, without a trailing dot or the default port of HTTPS, HTTP or SSH.
func canonicalHost(host string) string {
	name, port, err := net.SplitHostPort(host)
	if err != nil {
		name = strings.Trim(host, "[]")
	}
	name = strings.TrimSuffix(strings.ToLower(name), ".")
	if slices.Contains([]string{"", "443", "80", "22"}, port) {
		return name
	}
	return net.JoinHostPort(name, port)
}

// aggregateHosts merges the members' reports for each spelling of a host, sorted by name.
func aggregateHosts(r *ringmodv1.StatusResponse) []*ringmodv1.HostReport {
	sums := make(map[string]*ringmodv1.HostReport)
	for _, m := range r.GetMembers() {
		for _, h := range m.GetReport().GetHosts() {
			if sums[h.GetHost()] == nil {
				sums[h.GetHost()] = &ringmodv1.HostReport{Host: h.GetHost(), NoResponse: true}
			}
			addHostReport(sums[h.GetHost()], h)
		}
	}
	return slices.SortedFunc(maps.Values(sums), func(a, b *ringmodv1.HostReport) int { return cmp.Compare(a.GetHost(), b.GetHost()) })
}

func addHostReport(sum, h *ringmodv1.HostReport) {
	sum.State = max(sum.GetState(), h.GetState())
	sum.Requests += h.GetRequests()
	sum.Rate += h.GetRate()
	sum.NoResponse = sum.GetNoResponse() && h.GetNoResponse()
	if h.GetHeld().AsDuration() > sum.GetHeld().AsDuration() {
		sum.Held = h.GetHeld()
	}
	if isMoreRecent(h.GetLastErrorAge(), sum.GetLastErrorAge()) {
		sum.LastError, sum.LastErrorAge = h.GetLastError(), h.GetLastErrorAge()
	}
}

// isMoreRecent reports whether age a is less than age b. A nil age means "never".
func isMoreRecent(a, b *durationpb.Duration) bool {
	return a != nil && (b == nil || a.AsDuration() < b.AsDuration())
}

func hostState(h *ringmodv1.HostReport) string {
	switch {
	case h.GetState() == ringmodv1.HostState_HOST_STATE_HELD:
		return "throttled"
	case h.GetState() == ringmodv1.HostState_HOST_STATE_DOWN:
		return "DOWN"
	case h.GetNoResponse() && h.GetLastError() != "":
		return "NO RESPONSE"
	case h.GetNoResponse():
		return "unchecked"
	default:
		return "up"
	}
}

var problemStates = map[ringmodv1.SourceProblemKind]string{
	ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ERRORS:         "FAILING",
	ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_WRONG_CONTENT:  "WRONG CONTENT",
	ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ONLY_NOT_FOUND: "ONLY 404",
}

// applyProblems returns the state of a host whose responses are of no use, or "". It also updates the last error of h,
// whose name must be canonical.
func applyProblems(r *ringmodv1.StatusResponse, h *ringmodv1.HostReport) (state string) {
	for _, m := range r.GetMembers() {
		if slices.ContainsFunc(m.GetReport().GetRejectedCredentials(), func(c *ringmodv1.RejectedCredentials) bool { return canonicalHost(c.GetHost()) == h.GetHost() }) {
			return "LOGIN REJECTED"
		}
		for _, p := range health.SourceProblems(r.GetMembers(), m) {
			if canonicalHost(p.GetSource()) != h.GetHost() {
				continue
			}
			state = cmp.Or(state, problemStates[p.GetKind()])
			if p.GetKind() == ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ERRORS && isMoreRecent(p.GetLastAge(), h.GetLastErrorAge()) {
				h.LastError, h.LastErrorAge = p.GetDetail(), p.GetLastAge()
			}
		}
	}
	return state
}
