package admincmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/controlplane/settingsadmin"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// SettingsChange holds the flags of 'ringmod settings apply' and 'confirm'.
type SettingsChange struct {
	AuthFile, RulesFile, URLs string // "" keeps the setting, and "off" removes it
	Reason                    string
	NewSigningKey, DryRun     bool
	Force                     bool
	ConfirmRestored           bool
	IfRevision                *uint64
}

func (s SettingsChange) request(warnings io.Writer) (req *ringmodv1.ApplySettingsRequest, err error) {
	if s.AuthFile+s.RulesFile+s.URLs == "" && !s.NewSigningKey && !s.ConfirmRestored {
		return nil, errors.New("specify what to apply: --auth-file, --rules, --gateways or --new-signing-key")
	}
	req = &ringmodv1.ApplySettingsRequest{
		Reason: s.Reason, NewSigningKey: s.NewSigningKey, DryRun: s.DryRun, IfRevision: s.IfRevision, Force: s.Force, ConfirmRestored: s.ConfirmRestored,
	}
	if req.Tokens, err = readSetting(s.AuthFile, settingsadmin.MaxTokens); err != nil {
		return nil, fmt.Errorf("--auth-file: %w", err)
	}
	for _, text := range access.Warnings([]byte(req.GetTokens())) {
		fmt.Fprintf(warnings, "Warning: %s: %s\n", s.AuthFile, Sanitize(text))
	}
	if req.Rules, err = readSetting(s.RulesFile, policy.MaxFile); err != nil {
		return nil, fmt.Errorf("--rules: %w", err)
	}
	if s.URLs == "off" {
		req.Urls = new("")
	} else if s.URLs != "" {
		req.Urls = &s.URLs
	}
	return req, settingsadmin.Normalize(req)
}

func readSetting(file string, limit int64) (*string, error) {
	switch file {
	case "":
		return nil, nil
	case "off":
		return new(""), nil
	}
	data, err := reload.Read(file, limit)
	if err == nil && len(bytes.TrimSpace(data)) == 0 { // as from a CI secret that is not set
		err = fmt.Errorf("%s is empty; to remove the setting, use 'off'", file)
	}
	return new(string(data)), err
}

// ApplySettings changes the gateways' shared settings. It fails unless every member uses them.
func (c *Client) ApplySettings(ctx context.Context, change SettingsChange) error {
	req, err := change.request(c.ErrOut)
	if err != nil {
		return settings.Usagef("%w", err)
	}
	r, err := Call(ctx, c, func(ctx context.Context, conn *Conn) (*ringmodv1.ApplySettingsResponse, error) {
		r, err := ringmodv1.NewSettingsServiceClient(conn).ApplySettings(ctx, req)
		if status.Code(err) == codes.DeadlineExceeded && !change.DryRun {
			fmt.Fprintln(c.ErrOut, "Warning: The change may have been stored. See 'ringmod settings history', or repeat the command.")
		}
		return r, err
	})
	if err != nil {
		return err
	}
	c.warnOfSettings(r)
	return cmp.Or(c.Print(r, func() { showApplied(c.Out, change, r) }), checkConfirmed(r, change.DryRun))
}

func (c *Client) warnOfSettings(r *ringmodv1.ApplySettingsResponse) {
	for _, text := range r.GetWarnings() {
		fmt.Fprintln(c.ErrOut, "Warning:", Sanitize(text))
	}
}

// checkConfirmed fails unless every member uses the settings.
func checkConfirmed(r *ringmodv1.ApplySettingsResponse, dryRun bool) error {
	var failed []string
	for _, m := range r.GetMembers() {
		if m.GetResult() != ringmodv1.SettingsResult_SETTINGS_RESULT_CONFIRMED && m.GetResult() != ringmodv1.SettingsResult_SETTINGS_RESULT_INTENDED {
			failed = append(failed, Sanitize(m.GetId()))
		}
	}
	if dryRun || len(failed) == 0 {
		return incompleteSettings(failed)
	}
	return fmt.Errorf("the settings are not confirmed by %s, where revoked tokens may still work; fix the cause and repeat the command", strings.Join(failed, ", "))
}

func incompleteSettings(unreachable []string) error {
	if len(unreachable) == 0 {
		return nil
	}
	return fmt.Errorf("a later revision may exist, because these nodes did not respond: %s", Sanitize(strings.Join(unreachable, ", ")))
}

var settingsResults = map[ringmodv1.SettingsResult]string{
	ringmodv1.SettingsResult_SETTINGS_RESULT_UNSPECIFIED: "NOT CONFIRMED:",
	ringmodv1.SettingsResult_SETTINGS_RESULT_CONFIRMED:   "confirmed",
	ringmodv1.SettingsResult_SETTINGS_RESULT_OWN_FILE:    "OWN FILE: remove its --auth-file or --rules, or set --own-settings",
	ringmodv1.SettingsResult_SETTINGS_RESULT_INTENDED:    "keeps its own file (--own-settings)",
	ringmodv1.SettingsResult_SETTINGS_RESULT_CONFLICT:    "CONFLICT: it has another change; see 'ringmod settings history'",
	ringmodv1.SettingsResult_SETTINGS_RESULT_FAILED:      "FAILED:",
}

func showApplied(out io.Writer, change SettingsChange, r *ringmodv1.ApplySettingsResponse) {
	for _, line := range r.GetConfirmedTokens() {
		fmt.Fprintln(out, "tokens =", Sanitize(line))
	}
	for _, line := range r.GetChanges() {
		fmt.Fprintln(out, Sanitize(line))
	}
	if change.NewSigningKey {
		fmt.Fprintln(out, "signing key: a new one replaces all others, which invalidates all sign-in tokens")
	}
	switch {
	case !r.GetChanged() && change.ConfirmRestored:
		fmt.Fprintln(out, "No restored settings are waiting for a confirmation.")
	case !r.GetChanged():
		fmt.Fprintln(out, "The tokens, rules and URLs are unchanged.")
	case change.DryRun:
		fmt.Fprintf(out, "This would be revision %d. Nothing was changed.\n", r.GetNumber())
	default:
		fmt.Fprintf(out, "Stored revision %d.\n", r.GetNumber())
	}
	if !change.DryRun {
		showMembers(out, r)
	}
	for _, note := range r.GetNotes() {
		fmt.Fprintf(out, "\nNote: %s\n", Sanitize(note))
	}
}

func showMembers(out io.Writer, r *ringmodv1.ApplySettingsResponse) {
	table := newTable("MEMBER", "ROLE", "RESULT")
	for _, m := range r.GetMembers() {
		role := "node"
		if m.GetGateway() {
			role = "gateway"
		}
		detail := m.GetError()
		if m.GetResult() == ringmodv1.SettingsResult_SETTINGS_RESULT_UNSPECIFIED {
			detail = cmp.Or(detail, "it gets the settings when it reaches a node that has them")
		}
		table.Row(m.GetId(), role, strings.TrimSpace(settingsResults[m.GetResult()]+" "+detail))
	}
	fmt.Fprintln(out)
	table.Print(out, "")
	if stopped := r.GetStoppedGateways(); len(stopped) > 0 {
		fmt.Fprintf(out, "\nStopped: %s. A gateway that starts without reaching a node serves only public modules, but with its old settings.\n", Sanitize(textfmt.List(stopped)))
	}
	if silent := r.GetSilentGateways(); len(silent) > 0 {
		fmt.Fprintf(out, "\nUnresponsive: %s. A gateway that is only cut off serves only public modules, but with its old settings.\n", Sanitize(textfmt.List(silent)))
	}
}

// ShowSettings prints a revision, which is the newest if number is 0, or else the history.
func (c *Client) ShowSettings(ctx context.Context, number uint64, history bool) error {
	r, err := Call(ctx, c, func(ctx context.Context, conn *Conn) (*ringmodv1.GetSettingsResponse, error) {
		return ringmodv1.NewSettingsServiceClient(conn).GetSettings(ctx, &ringmodv1.GetSettingsRequest{Number: number})
	})
	if err != nil {
		return err
	}
	return cmp.Or(c.Print(r, func() {
		switch shown := r.GetRevision(); {
		case shown == nil:
			fmt.Fprintln(c.Out, "No shared settings were found. 'ringmod settings apply' sets them.")
		case history:
			showRevisions(c.Out, r, r.GetHistory()...)
		default:
			showRevisions(c.Out, r, shown)
			showSetting(c.Out, "Tokens", shown.GetTokens())
			showSetting(c.Out, "Rules", shown.GetRules())
			showSetting(c.Out, "Gateways", strings.Join(shown.GetUrls(), "\n"))
		}
	}), incompleteSettings(r.GetUnreachable()))
}

func showRevisions(out io.Writer, stored *ringmodv1.GetSettingsResponse, all ...*ringmodv1.SettingsRevision) {
	current := stored.GetCurrent()
	table := newTable("REVISION", "STATE", "APPLIED", "OPERATOR", "REASON")
	for _, r := range all {
		state := "current"
		switch {
		case !slices.Contains(current, r.GetId()):
			state = "replaced"
		case stored.GetMerged() && !r.GetRestored():
			state = "merged"
		case len(current) > 1 && !stored.GetMerged():
			state = "CONFLICT"
		case r.GetRestored():
			state = "restored"
		}
		table.Row(fmt.Sprint(r.GetNumber()), state, r.GetTime().AsTime().Format(time.RFC3339), cmp.Or(r.GetOperator(), "unknown"), r.GetReason())
	}
	table.Print(out, "")
}

func showSetting(out io.Writer, name, text string) {
	fmt.Fprintf(out, "\n%s:\n", name)
	for line := range strings.Lines(cmp.Or(text, "none")) {
		indent := len(line) - len(strings.TrimLeft(line, " ")) // it matters in YAML
		fmt.Fprintln(out, " ", line[:indent]+Sanitize(line))
	}
}
