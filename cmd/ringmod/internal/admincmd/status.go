package admincmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// ErrFailing is returned by Status, after printing the details, if the cluster is failing.
var ErrFailing = errors.New("the cluster is failing")

const watchInterval = 2 * time.Second

const (
	verdictOK      = ringmodv1.HealthVerdict_HEALTH_VERDICT_OK
	verdictFailing = ringmodv1.HealthVerdict_HEALTH_VERDICT_FAILING
)

// These are the health codes that involve each optional part of the status.
var (
	capacityCodes = []string{"archive-evicted", "cache-squeezed", "capacity-low", "copy-full", "disk-unevictable", "evicting-early"}
	trafficCodes  = []string{"evicting-early", "fetch-differs"}
	keyCodes      = []string{"certificate-ended", "certificate-ending", "cluster-key-expiring", "join-failed", "key-file-invalid", "member-locked-out"}
)

// statusFormat says how to print a status.
type statusFormat struct {
	width   int // a result of terminalWidth; if it is positive, sentences are wrapped and verdicts colored
	verbose bool
	usage   string // see describeUsage
}

// Status prints the cluster's members and health. It returns ErrFailing if the cluster is failing.
func (c *Client) Status(ctx context.Context, verbose bool) error {
	r, err := c.status(ctx)
	if err != nil {
		return err
	}
	if err := c.Print(r, func() { printStatus(c.Out, r, c.statusFormat(ctx, r, verbose)) }); err != nil {
		return err
	}
	if r.GetHealth().GetVerdict() == verdictFailing {
		return ErrFailing
	}
	return nil
}

// Watch prints the status every 2 seconds until ctx is canceled, redrawing it in place on a
// terminal. If no member responds, it prints the error and continues.
func (c *Client) Watch(ctx context.Context, verbose bool) error {
	format := statusFormat{verbose: verbose}
	for ctx.Err() == nil {
		var page bytes.Buffer
		buffered := *c
		buffered.Out = &page
		r, err := c.status(ctx)
		switch {
		case err != nil && c.JSON:
			fmt.Fprintf(&page, "%s\n", err)
		case err != nil:
			fmt.Fprintf(&page, "%s\n", err)
			printOverall(&page, verdictFailing, terminalWidth(c.Out), "The status could not be read.")
		case c.JSON:
			_ = buffered.Print(r, nil) // writing to a buffer cannot fail
		default:
			if format.usage == "" { // it takes a scan of the inventory, and changes slowly
				format = c.statusFormat(ctx, r, verbose)
			}
			format.width = terminalWidth(c.Out)
			printStatus(&page, r, format)
		}
		if IsTerminal(c.Out) {
			page = *bytes.NewBufferString("\x1b[H" + strings.ReplaceAll(page.String(), "\n", "\x1b[K\n") + "\x1b[J")
		}
		if _, err := c.Out.Write(page.Bytes()); err != nil {
			return err
		}
		_ = work.Sleep(ctx, watchInterval)
	}
	return nil
}

func (c *Client) status(ctx context.Context) (*ringmodv1.StatusResponse, error) {
	return invoke(ctx, c, ringmodv1.AdminServiceClient.Status, &ringmodv1.StatusRequest{})
}

func (c *Client) statusFormat(ctx context.Context, r *ringmodv1.StatusResponse, verbose bool) statusFormat {
	f := statusFormat{width: terminalWidth(c.Out), verbose: verbose}
	if verbose {
		usage, err := Call(ctx, c, func(ctx context.Context, conn *Conn) (*ringmodv1.UsageResponse, error) {
			return ringmodv1.NewImpactServiceClient(conn).Usage(ctx, &ringmodv1.UsageRequest{})
		})
		f.usage = describeUsage(r.GetTraffic(), usage, err)
	}
	return f
}

// printStatus prints r. Digests, partitions and key generations help only to diagnose a problem.
func printStatus(out io.Writer, r *ringmodv1.StatusResponse, f statusFormat) {
	v, h, width := r.GetView(), r.GetHealth(), f.width
	detailed := f.verbose || h.GetVerdict() != verdictOK
	title := fmt.Sprintf("cluster %s, reported by %s", Sanitize(v.GetCluster()), Sanitize(r.GetMemberId()))
	if detailed {
		title += ", view " + formatView(v.GetViewDigest(), v.GetViewSeq())
	}
	fmt.Fprintln(out, strings.Join(textfmt.Wrap(title, width), "\n"))
	tables := []*Table{membersTable(r), edgesTable(r), backlogTable(r), hostsTable(r)}
	if !detailed {
		tables = sliceutil.Map(tables, func(t *Table) *Table { return t.without("RULES", "TOKENS", "VIEW", "PARTITIONS") })
	}
	if f.verbose || isRelevant(h, capacityCodes) {
		tables = append(tables, capacityTable(r))
	}
	for _, t := range tables {
		if len(*t) > 1 && len((*t)[0]) > 1 {
			t.printFitted(out, width)
		}
	}
	if f.verbose || isRelevant(h, trafficCodes) {
		printTraffic(out, r.GetTraffic(), width)
	}
	if f.usage != "" {
		printLabeled(out, fmt.Sprintf("%-*s", verdictColumn, "usage"), width, f.usage)
	}
	if f.verbose || isInvolved(h, keyCodes) {
		printKeys(out, r, width)
	}
	printRotations(out, r, width) // any problem can hold up a rotation
	printHealth(out, r, width)
}

// isRelevant reports whether to print a part of the status that only the given health codes involve.
func isRelevant(h *ringmodv1.Health, codes []string) bool {
	return h.GetVerdict() == verdictOK || isInvolved(h, codes)
}

func isInvolved(h *ringmodv1.Health, codes []string) bool {
	return slices.ContainsFunc(h.GetReasons(), func(r *ringmodv1.HealthReason) bool { return slices.Contains(codes, r.GetCode()) })
}

// printHealth prints the advice, the problems and the overall verdict.
func printHealth(out io.Writer, r *ringmodv1.StatusResponse, width int) {
	h := r.GetHealth()
	for _, advice := range slices.Concat(health.AdviceToShow(r, h), replicaAdvice(r)) {
		printLabeled(out, fmt.Sprintf("%-*s", verdictColumn, "advice"), width, advice)
	}
	for _, reason := range h.GetReasons() {
		text := reason.GetText() + " (" + reason.GetCode() + ")"
		if isNotice(reason) {
			text = health.NoticeLabel(reason.GetCode()) + ": " + text
		}
		printLabeled(out, verdictLabel(reason.GetVerdict(), width), width, text, reason.GetEffect(), reason.GetCure())
		if url := reason.GetManual(); url != "" {
			fmt.Fprintf(out, "%*s%s\n", verdictColumn, "", Sanitize(url))
		}
	}
	printOverall(out, h.GetVerdict(), width, overallSummary(r))
}

// printOverall prints the last line. It is never wrapped, so that it always begins with the verdict.
func printOverall(out io.Writer, v ringmodv1.HealthVerdict, width int, summary string) {
	fmt.Fprintf(out, "\n%s%s\n", verdictLabel(v, width), Sanitize(summary))
}

func isNotice(r *ringmodv1.HealthReason) bool { return r.GetVerdict() == verdictOK }

func overallSummary(r *ringmodv1.StatusResponse) string {
	reasons := r.GetHealth().GetReasons()
	if len(reasons) == 0 {
		return healthySummary(r)
	}
	summary := "No action is needed."
	if problems := slices.DeleteFunc(slices.Clone(reasons), isNotice); len(problems) > 0 {
		summary = "The cluster has " + countCodes(problems, "problem", "problems") + "."
	}
	if notices := sliceutil.Filter(reasons, isNotice); len(notices) > 0 {
		summary += " " + countCodes(notices, "notice", "notices") + "."
	}
	return summary
}

// countCodes returns a text such as "2 problems: upstream-down, node-down". It names each code once.
func countCodes(reasons []*ringmodv1.HealthReason, singular, plural string) string {
	codes := sliceutil.Map(sliceutil.UniqueBy(slices.Clone(reasons), (*ringmodv1.HealthReason).GetCode), (*ringmodv1.HealthReason).GetCode)
	return textfmt.Number(len(reasons), singular, plural) + ": " + strings.Join(codes, ", ")
}

const verdictColumn = 10

func verdictLabel(v ringmodv1.HealthVerdict, width int) string {
	word := enumName(v.String(), "HEALTH_VERDICT_")
	label := word + strings.Repeat(" ", max(1, verdictColumn-len(word)))
	if width > 0 {
		return verdictColors[v] + label + "\x1b[0m"
	}
	return label
}

func printLabeled(out io.Writer, prefix string, width int, sentences ...string) {
	fmt.Fprintln(out)
	for _, sentence := range sentences {
		for _, line := range textfmt.Wrap(Sanitize(sentence), width-verdictColumn) {
			fmt.Fprintf(out, "%s%s\n", prefix, line)
			prefix = strings.Repeat(" ", verdictColumn)
		}
	}
}

func healthySummary(r *ringmodv1.StatusResponse) string {
	up := len(*membersTable(r)) - 1
	for _, m := range presence.Members(r) {
		if !m.GetUp() || ring.State(m.GetMember().GetState()).IsTombstone() { // down, or has left the cluster
			up--
		}
	}
	copies := "all cached modules used in the last week are replicated within their regions"
	if slices.ContainsFunc(r.GetMembers(), func(m *ringmodv1.MemberStatus) bool {
		return m.GetReport().GetHints() > 0 || m.GetReport().GetReplicationLag() != nil
	}) {
		copies = "the newest modules are being replicated"
	}
	return fmt.Sprintf("%s up, and %s.", textfmt.Number(up, "member is", "members are"), copies)
}

// replicaAdvice names the regions of a healthy cluster that have fewer nodes than replicas.
func replicaAdvice(r *ringmodv1.StatusResponse) (sentences []string) {
	if len(r.GetHealth().GetReasons()) > 0 {
		return nil
	}
	want := r.GetView().GetSpec().GetReplicas()
	for _, g := range r.GetRegions() {
		if n := g.GetNodes(); n < want && !fetchesRemotely(r, g.GetRegion()) {
			sentences = append(sentences, fmt.Sprintf("Add a node to region %s to keep %s of each module there and tolerate a node failure.",
				g.GetRegion(), textfmt.Number(int(n)+1, "copy", "copies")))
		}
	}
	return sentences
}

// fetchesRemotely reports whether a member in region uses --fetch remote.
func fetchesRemotely(r *ringmodv1.StatusResponse, region string) bool {
	return slices.ContainsFunc(r.GetMembers(), func(m *ringmodv1.MemberStatus) bool {
		return m.GetMember().GetRegion() == region && health.FetchMode(m) == ring.FetchRemote
	})
}
