package admincmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

var errUnconfirmed = errors.New("the purge was not confirmed by")

// PurgeOptions are the settings of Purge.
type PurgeOptions struct {
	Reason string // explanation shown to clients that request the purged files
	Lift   bool
	Force  bool // lift even if the archive may still contain the purged files
	DryRun bool
	// IncludeGoMod also purges the go.mod file of a verified public version.
	IncludeGoMod bool
	// Yes deletes published versions without checking for them.
	Yes bool
	// Confirm supplies the user's reply to the prompt before a published version is deleted. If
	// it is nil, such a purge needs Yes.
	Confirm io.Reader
}

// Purge removes n from all nodes and the archive and blocks it, or lifts such a purge. It returns an
// error unless the members and the archive all confirm or, in a dry run, respond.
func (c *Client) Purge(ctx context.Context, n modname.Name, o PurgeOptions) error {
	req, err := purgeRequest(n, o.Reason, o.Lift)
	if err != nil {
		return err
	}
	if o.IncludeGoMod && n.Target != "" {
		return settings.Usagef("--include-go-mod does not apply to a single file; specify MODULE@VERSION")
	}
	req.Force, req.IncludeGoMod = o.Force, o.IncludeGoMod
	needsCheck := !o.Yes && !o.Lift && mayCoverVersion(n)
	if o.DryRun || needsCheck {
		if err := c.preview(ctx, n, o); err != nil || o.DryRun {
			return err
		}
	}
	r, err := invoke(ctx, c, ringmodv1.AdminServiceClient.Purge, req)
	if err != nil {
		return err
	}
	unconfirmed := slices.Concat(r.GetUnconfirmed(), r.GetUnconfirmedGateways())
	if err := c.Print(r, func() { printPurge(c.Out, n, o.Lift, r) }); err != nil || len(unconfirmed) == 0 {
		return err
	}
	return fmt.Errorf("%w %s", errUnconfirmed, JoinSanitized(unconfirmed))
}

// mayCoverVersion reports whether n is anything other than a single list, @latest or query.
func mayCoverVersion(n modname.Name) bool {
	t, err := target.Parse(n.Target)
	return err != nil || t.Kind.Immutable()
}

// preview prints the result of a dry run. Outside a dry run, it requires confirmation if
// published versions would be deleted.
func (c *Client) preview(ctx context.Context, subject modname.Name, o PurgeOptions) error {
	n := subject
	n.Target = ""
	cached, err := invoke(ctx, c, ringmodv1.AdminServiceClient.Held, &ringmodv1.HeldRequest{Name: n.String(), Near: o.DryRun, Archive: true})
	if err == nil && !o.DryRun && len(cached.GetPublished()) == 0 {
		// Only the archive knows which versions are published, so nodes that are down do not matter.
		err = coverage.Check(coverage.New(slices.DeleteFunc(cached.GetCoverage().GetGaps(), func(g *ringmodv1.Gap) bool {
			return g.GetReason() != ringmodv1.GapReason_GAP_REASON_ARCHIVE
		})...))
	}
	warning := "Warning: a purge deletes the only copy of " + publishedVersions(cached) + "."
	switch {
	case o.DryRun && err != nil:
		return err
	case o.DryRun:
		if o.IncludeGoMod || subject.Target != "" { // the node has described the default purge of the version
			cached.GoMod, cached.GoModError = ringmodv1.GoModOutcome_GO_MOD_OUTCOME_UNSPECIFIED, ""
		}
		return cmp.Or(c.Print(cached, func() {
			fmt.Fprintln(c.Out, describeMatches(n, cached))
			if len(cached.GetPublished()) > 0 {
				fmt.Fprintln(c.Out, warning)
			}
			printPurgeEffects(c.Out, subject, cached)
			fmt.Fprintln(c.Out, "Dry run: nothing was purged.")
		}), coverage.Check(cached.GetCoverage()))
	case err != nil:
		return fmt.Errorf("nothing was purged: cannot check for published versions (--yes skips the check): %w", err)
	case len(cached.GetPublished()) == 0:
		return nil
	case o.Confirm == nil:
		return fmt.Errorf("nothing was purged: this would delete the only copy of %s, which --lift does not restore; add --yes to confirm", publishedVersions(cached))
	}
	fmt.Fprintf(c.ErrOut, "%s --lift does not restore it.\nContinue? [y/N] ", warning)
	reply, _ := bufio.NewReader(o.Confirm).ReadString('\n')
	if reply = strings.ToLower(strings.TrimSpace(reply)); reply != "y" && reply != "yes" {
		return errors.New("nothing was purged")
	}
	return nil
}

func publishedVersions(cached *ringmodv1.HeldResponse) string {
	versions := sliceutil.Map(cached.GetPublished(), Sanitize)
	count := textfmt.Number(len(versions), "published version", "published versions")
	if more := len(versions) - maxShown; more > 0 {
		versions = append(versions[:maxShown], textfmt.Number(more, "other", "others"))
	}
	return count + " (" + strings.Join(versions, ", ") + ")"
}

// ParsePurgeName is like OneModule, but rejects input that could purge the wrong thing: a trailing
// space without a version, or MODULE@VERSION with a version that is not canonical.
func ParsePurgeName(usage string, args []string) (modname.Name, error) {
	n, err := OneModule(usage, args)
	if err != nil {
		return n, err
	}
	last := args[len(args)-1]
	if n.Version == "" && n.Target == "" && strings.HasSuffix(last, " ") && !strings.HasPrefix(last, " ") {
		return n, fmt.Errorf("%q: missing version after the space; to purge the whole module, remove the space", last)
	}
	if n.Target != "" {
		return n, nil
	}
	return n, n.Canonical()
}

func purgeRequest(n modname.Name, reason string, lift bool) (*ringmodv1.PurgeRequest, error) {
	if len(reason) > purge.MaxText {
		return nil, settings.Usagef("--reason is %d bytes long; the limit is %d", len(reason), purge.MaxText)
	}
	req := &ringmodv1.PurgeRequest{Text: reason, Lift: lift}
	name := purge.Name{Name: n.Target}
	switch {
	case n.Target != "":
		req.Subject = &ringmodv1.PurgeRequest_Target{Target: n.Target}
	case n.Below:
		name = purge.Name{Name: n.Escaped() + "/", Prefix: true}
		req.Subject = &ringmodv1.PurgeRequest_Prefix{Prefix: name.Name}
	default:
		req.Subject = &ringmodv1.PurgeRequest_Module{Module: versionOf(n)}
		return req, nil
	}
	if err := name.Check(); err != nil {
		return nil, fmt.Errorf("%s cannot be purged: %w", n, err)
	}
	return req, nil
}

// forgettable returns the arguments of the 'ringmod forget' command for r's unconfirmed gateways and the given nodes.
func forgettable(r *ringmodv1.PurgeResponse, nodes []string) []string {
	gateways := sliceutil.Filter(r.GetUnconfirmedGateways(), func(id string) bool {
		return !slices.Contains(r.GetUnregisteredGateways(), id) && ring.CheckName("gateway id", id, 1, ring.MaxIDLen) == nil // a rejected peer's name must not reach a shell
	})
	return sliceutil.Map(slices.Concat(gateways, nodes), Sanitize)
}

func printPurge(out io.Writer, n modname.Name, lift bool, r *ringmodv1.PurgeResponse) {
	outcome := "no longer purged"
	if !lift {
		outcome = "purged"
		fmt.Fprintln(out, describeMatches(n, r.GetHeld()))
	}
	fmt.Fprintf(out, "%s is %s.\n", n, outcome)
	for _, t := range r.GetTombstones() {
		name := Sanitize(t.GetName())
		if t.GetPrefix() {
			name += "*"
		}
		fmt.Fprintf(out, "  %s\n", name)
	}
	confirmed := "no node"
	if ids := sliceutil.Map(r.GetConfirmed(), Sanitize); len(ids) > 0 {
		confirmed = textfmt.List(ids)
	}
	fmt.Fprintf(out, "Confirmed by %s.\n", confirmed)
	if ids := sliceutil.Map(r.GetConfirmedGateways(), Sanitize); len(ids) > 0 {
		fmt.Fprintf(out, "Confirmed by %s: %s.\n", textfmt.Number(len(ids), "gateway", "gateways"), textfmt.List(ids))
	}
	if ids := sliceutil.Map(r.GetUnconfirmedGateways(), Sanitize); len(ids) > 0 {
		fmt.Fprintf(out, "NOT CONFIRMED by %s: %s. Gateways apply the change when they reach a node.\n", textfmt.Number(len(ids), "gateway", "gateways"), textfmt.List(ids))
		fmt.Fprintln(out, "Run 'ringmod status' to see which are down or locked out. It omits one that vanished shortly before another started.")
		fmt.Fprintln(out, "A cut-off gateway keeps serving, and a stopped edge still has its files.")
	}
	unconfirmed := r.GetUnconfirmed()
	if r.GetArchiveError() != "" && len(unconfirmed) > 0 {
		unconfirmed = unconfirmed[:len(unconfirmed)-1]
		fmt.Fprintf(out, "NOT DELETED from the archive: %s\nThe files are not served. Run the purge again to confirm their deletion.\n", Sanitize(r.GetArchiveError()))
	}
	if ids := sliceutil.Map(unconfirmed, Sanitize); len(ids) > 0 {
		consequence := "These nodes can serve the files until they catch up.\nRun 'ringmod explain' to see which nodes still have a copy."
		if lift {
			consequence = "These nodes keep blocking it until they catch up."
		}
		fmt.Fprintf(out, "NOT CONFIRMED by %s. %s\n", textfmt.List(ids), consequence)
		fmt.Fprintln(out, "They are unreachable or cannot write to their disks. Fix what 'ringmod status' reports, and repeat the command.")
		fmt.Fprintln(out, "A node that it lists as forgotten, or omits, may only be cut off.")
	}
	if ids := forgettable(r, unconfirmed); len(ids) > 0 {
		fmt.Fprintf(out, "Reconnect those that still run. Remove those that are permanently gone:\n  ringmod forget %s\n", strings.Join(ids, " "))
	}
	if len(r.GetHeld().GetPublished()) > 0 {
		fmt.Fprintf(out, "Warning: this purge deletes the only copy of %s.\nTo restore it, lift the purge and publish again.\n", publishedVersions(r.GetHeld()))
	}
	if !lift {
		printPurgeEffects(out, n, r.GetHeld())
	} else if len(unconfirmed) == 0 && n.Target == "" {
		fmt.Fprintln(out, "Versions that upstream has are fetched on the next request and listed within two minutes.\nPublish or import any others again.")
	}
}
