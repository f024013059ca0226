package admincmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/config/duration"
	"github.com/ringmod/ringmod/internal/config/secret"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/controlplane/settingsadmin"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// tokenPrefix lets secret scanners recognize a token.
const tokenPrefix = "ringmod_"

// TokenEdit holds the flags of 'ringmod token create' and 'revoke'.
type TokenEdit struct {
	Modules, Publish, Expires string
	Admin                     bool
	Reason                    string
	DryRun, Force             bool
}

// line returns the line of the token file for a new token.
func (e TokenEdit) line(name, token string) (access.Line, error) {
	if name == "" || strings.HasPrefix(name, "#") || strings.ContainsFunc(name, unicode.IsSpace) || secret.LooksRandom(name) {
		return access.Line{}, errors.New("NAME must be one word that says who uses the token, such as ci")
	}
	fields := []string{name, token, cmp.Or(e.Modules, "*")}
	if e.Publish != "" {
		fields = append(fields, "publish="+e.Publish)
	}
	if e.Expires != "" {
		expiry, err := parseExpiry(e.Expires)
		if err != nil {
			return access.Line{}, err
		}
		fields = append(fields, "expires="+expiry)
	}
	if e.Admin {
		fields = append(fields, "admin")
	}
	for i, field := range fields[2:] { // a space after a comma is harmless, but would begin another field
		fields[2+i] = strings.Join(strings.FieldsFunc(field, func(c rune) bool { return c == ',' || unicode.IsSpace(c) }), ",")
	}
	line, err := settingsadmin.ParseLine(strings.Join(fields, " "))
	if err != nil {
		return line, fmt.Errorf("NAME, --modules or --publish is invalid: %w", err)
	}
	return line, nil
}

// parseExpiry returns the value of expires= for a lifetime, a date or a time in the future.
func parseExpiry(text string) (string, error) {
	end, err := time.Parse(time.RFC3339, text)
	if day, dayErr := time.Parse(time.DateOnly, text); dayErr == nil {
		end, err = day.AddDate(0, 0, 1), nil
	} else if lifetime, lifetimeErr := duration.Parse(text); lifetimeErr == nil {
		end, err = time.Now().Add(lifetime), nil
		text = end.UTC().Format(time.RFC3339)
	}
	if err != nil || !end.After(time.Now()) {
		return "", fmt.Errorf("--expires must be a lifetime such as 90d, or a future date such as %s", time.Now().AddDate(1, 0, 0).Format(time.DateOnly))
	}
	return text, nil
}

func (c *Client) editTokens(ctx context.Context, req *ringmodv1.EditTokensRequest) (*ringmodv1.EditTokensResponse, error) {
	r, err := Call(ctx, c, func(ctx context.Context, conn *Conn) (*ringmodv1.EditTokensResponse, error) {
		r, err := ringmodv1.NewSettingsServiceClient(conn).EditTokens(ctx, req)
		if status.Code(err) == codes.DeadlineExceeded && !req.GetDryRun() {
			fmt.Fprintln(c.ErrOut, "Warning: The change may have been stored. See 'ringmod token list'.")
		}
		return r, err
	})
	c.warnOfSettings(r.GetResult())
	return r, err
}

// CreateToken adds a static token to the shared settings. Once it is certain to work, the token alone goes to standard output.
func (c *Client) CreateToken(ctx context.Context, name string, edit TokenEdit) error {
	var random [20]byte
	_, _ = rand.Read(random[:]) // never fails
	token := tokenPrefix + hex.EncodeToString(random[:])
	line, err := edit.line(name, token)
	if err != nil {
		return settings.Usagef("%w", err)
	}
	r, err := c.editTokens(ctx, &ringmodv1.EditTokensRequest{Create: line.String(), Reason: edit.Reason, DryRun: edit.DryRun, Force: edit.Force})
	if err != nil {
		return err
	}
	if !c.JSON {
		showApplied(c.ErrOut, SettingsChange{DryRun: edit.DryRun}, r.GetResult())
	}
	if edit.DryRun {
		return c.Print(r, func() {})
	}
	if doubtful := mayRefuseNewToken(r.GetResult()); len(doubtful) > 0 {
		// Nobody knows the token, so a failure only leaves its name in use.
		_, _ = c.editTokens(ctx, &ringmodv1.EditTokensRequest{Revoke: line.Shown()[1:2], Reason: "its creation was not confirmed"})
		return fmt.Errorf("the token might not work at %s, so it was withdrawn: check 'ringmod status' and their --auth-file, and repeat the command", Sanitize(textfmt.List(doubtful)))
	}
	r.Token = token
	return c.Print(r, func() {
		fmt.Fprintf(c.ErrOut, "\nThis is the token for %s. Store it now, because it cannot be shown again.\n", Sanitize(name))
		fmt.Fprintln(c.Out, token)
	})
}

// mayRefuseNewToken returns the members because of which a new token may not work. A gateway that is only
// unresponsive gets it when it returns.
func mayRefuseNewToken(r *ringmodv1.ApplySettingsResponse) (ids []string) {
	var intended []string
	isConfirmed := false
	for _, m := range r.GetMembers() {
		switch result := m.GetResult(); {
		case result == ringmodv1.SettingsResult_SETTINGS_RESULT_CONFIRMED:
			isConfirmed = true
		case result == ringmodv1.SettingsResult_SETTINGS_RESULT_INTENDED:
			intended = append(intended, m.GetId())
		case result != ringmodv1.SettingsResult_SETTINGS_RESULT_UNSPECIFIED || !m.GetGateway():
			ids = append(ids, m.GetId())
		}
	}
	if !isConfirmed {
		return append(ids, intended...)
	}
	return ids
}

// RevokeTokens removes static tokens from the shared settings. It fails unless no member accepts them any more.
func (c *Client) RevokeTokens(ctx context.Context, names []string, edit TokenEdit) error {
	for i, name := range names {
		if !secret.LooksRandom(name) {
			continue
		}
		if line, err := (TokenEdit{}).line("any", name); err == nil { // the leaked token itself, which must not leave this machine
			names[i] = line.Shown()[1]
		}
	}
	r, err := c.editTokens(ctx, &ringmodv1.EditTokensRequest{Revoke: names, Reason: edit.Reason, DryRun: edit.DryRun})
	if err != nil {
		return err
	}
	return cmp.Or(c.Print(r, func() {
		showApplied(c.Out, SettingsChange{DryRun: edit.DryRun}, r.GetResult())
		if !edit.DryRun {
			fmt.Fprintln(c.Out, "\nTo see what a token has downloaded, run 'ringmod uses --reader NAME'.")
		}
	}), checkConfirmed(r.GetResult(), edit.DryRun))
}

// ListTokens prints the lines of the shared token file that grant access.
func (c *Client) ListTokens(ctx context.Context) error {
	r, err := Call(ctx, c, func(ctx context.Context, conn *Conn) (*ringmodv1.ListTokensResponse, error) {
		return ringmodv1.NewSettingsServiceClient(conn).ListTokens(ctx, &ringmodv1.ListTokensRequest{})
	})
	if err != nil {
		return err
	}
	return cmp.Or(c.Print(r, func() {
		if len(r.GetTokens()) == 0 {
			fmt.Fprintln(c.Out, "The shared settings have no tokens. A gateway's own --auth-file is not listed.")
			return
		}
		table := newTable("NAME", "TOKEN", "FROM", "MODULES", "OPTIONS")
		for _, t := range r.GetTokens() {
			from := "file"
			if t.GetCreated() {
				from = "command"
			}
			table.Row(t.GetName(), t.GetToken(), from, t.GetModules(), strings.Join(t.GetOptions(), " "))
		}
		table.Print(c.Out, "")
	}), incompleteSettings(r.GetUnreachable()))
}
