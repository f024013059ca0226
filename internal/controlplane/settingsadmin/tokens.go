package settingsadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/config/secret"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// maxEditAttempts limits how often an edit is made while concurrent changes conflict with it.
const maxEditAttempts = 8

var (
	editBackoff = work.Backoff{Min: 100 * time.Millisecond, Max: 2 * time.Second}
	errNoToken  = errors.New("nothing was revoked")
)

// edit is one 'ringmod token create' or 'revoke', which may take several attempts.
type edit struct {
	req        *ringmodv1.EditTokensRequest
	line       *access.Line // to create
	standalone bool         // see Service.Standalone

	isRetry bool
	revoked []tokenHash // what req.Revoke meant in the first attempt
}

// ParseLine checks the line for a new static token, and replaces the token with its hash.
func ParseLine(text string) (access.Line, error) {
	req := &ringmodv1.ApplySettingsRequest{Tokens: &text}
	if err := Normalize(req); err != nil {
		return access.Line{}, cmp.Or(errors.Unwrap(err), err)
	}
	lines := access.Grants(req.GetTokens())
	if len(lines) != 1 || len(hashSet(req.GetTokens())) != 1 || lines[0].String() != req.GetTokens() {
		return access.Line{}, errors.New("expected one line with a static token")
	}
	return lines[0], nil
}

// EditTokens implements ringmodv1.SettingsServiceServer.
func (s *Service) EditTokens(ctx context.Context, req *ringmodv1.EditTokensRequest) (_ *ringmodv1.EditTokensResponse, err error) {
	defer work.Recover(ctx, s.Logger, "editing tokens", &err)
	e, options := &edit{req: req, standalone: s.Standalone}, &ringmodv1.ApplySettingsRequest{Reason: req.GetReason(), DryRun: req.GetDryRun()}
	if err := cmp.Or(Normalize(options), e.parse()); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	isConflict := func(m *ringmodv1.SettingsMember) bool {
		return m.GetResult() == ringmodv1.SettingsResult_SETTINGS_RESULT_CONFLICT
	}
	var earlier *ringmodv1.ApplySettingsResponse
	for attempt := 0; ; attempt++ {
		result, err := s.apply(ctx, options, e.plan)
		if err != nil {
			return nil, err
		}
		result.Changed = result.GetChanged() || earlier.GetChanged()
		result.Changes = sliceutil.Unique(slices.Concat(earlier.GetChanges(), result.GetChanges()))
		result.Warnings = sliceutil.Unique(slices.Concat(earlier.GetWarnings(), result.GetWarnings()))
		isFinal := !slices.ContainsFunc(result.GetMembers(), isConflict) || attempt+1 == maxEditAttempts
		if isFinal || work.Sleep(ctx, editBackoff.Delay(attempt)) != nil {
			return &ringmodv1.EditTokensResponse{Result: result}, nil
		}
		earlier, e.isRetry = result, true
	}
}

func (e *edit) parse() error {
	if (e.req.GetCreate() == "") == (len(e.req.GetRevoke()) == 0) {
		return errors.New("set either create or revoke")
	}
	if e.req.GetCreate() == "" {
		return nil
	}
	line, err := ParseLine(e.req.GetCreate())
	e.line = &line
	return err
}

// plan applies the edit to the settings in force. That ends a conflict, so it keeps the tokens that other commands have created.
func (e *edit) plan(b basis) (*plan, error) {
	if b.isUnknown() {
		return nil, errors.New("the nodes have lost the settings, so nothing was changed: restore a backup, or run 'ringmod settings apply' with the files")
	}
	before, next, created := b.history.Effective(), b.history.Next(nil), b.history.Created()
	p := &plan{goal: goal{before: before, content: next, parts: []revisions.Part{revisions.Tokens}, mayBeRebuilt: b.mayBeRebuilt()}}
	tokens, present := before.GetTokens(), hashSet(before.GetTokens())
	for _, line := range created {
		if !present[hashOf(line)] {
			tokens = access.With(tokens, line)
		}
	}
	var err error
	if e.line != nil {
		tokens, err = e.create(b, p, tokens)
		created = sliceutil.UniqueBy(append(created, *e.line), hashOf)
	} else {
		tokens, err = e.revoke(b, tokens)
		created = slices.DeleteFunc(created, func(l access.Line) bool { return slices.Contains(e.revoked, hashOf(l)) })
	}
	if err != nil {
		return nil, err
	}
	if tokens == before.GetTokens() && !b.history.Conflicts(revisions.Tokens) {
		p.number, p.revisions = before.GetNumber(), b.history.Current().IDs()
		return p, nil
	}
	revisions.Tokens.Set(next, tokens)
	revisions.SetCreated(next, created)
	b.history.Revoke(next, e.revoked)
	next.Reason, next.Restored = e.req.GetReason(), b.history.IsRestored() // the other restored tokens still need a confirmation
	p.number, p.revisions, p.changes = next.GetNumber(), []uint64{next.GetId()}, describe(before, next)
	p.entry, p.warnings = changelog.OfRevision(before, next), append(p.warnings, conflictWarnings(b.history, next)...)
	return p, nil
}

func (e *edit) create(b basis, p *plan, tokens string) (string, error) {
	const unchanged = ", so no token was created"
	isOpen := func(s *ringmodv1.SettingsSummary) bool { return !s.GetRequiresTokens() && !s.GetOwnTokens() }
	open := presence.RunningGateways(b.reports, isOpen)
	closesGateways := tokens == "" && len(open) > 0
	isNameTaken := slices.ContainsFunc(access.Grants(tokens), func(l access.Line) bool { return l.Name() == e.line.Name() })
	old := nodesThatDropTokens(b.reports)
	p.onlyGrants = tokens != ""
	p.mayBeRebuilt = p.mayBeRebuilt && closesGateways
	switch {
	case hashSet(tokens)[hashOf(*e.line)]:
		return tokens, nil
	case b.history.IsRevoked(hashOf(*e.line)):
		return "", errors.New("the token has just been revoked by another command")
	case b.history.IsRestored():
		return "", errors.New("the settings are from a backup" + unchanged + ": run 'ringmod settings apply' or 'ringmod settings confirm' first")
	case len(b.unreachable) > 0: // a change on the other side of a partition would cancel this one
		return "", fmt.Errorf("%s did not respond"+unchanged+": restart each node, or run 'ringmod forget' for one that is permanently lost", textfmt.List(b.unreachable))
	case len(old) > 0:
		return "", fmt.Errorf("applying a file at %s would revoke the token"+unchanged+": upgrade every node first", textfmt.List(old))
	case isNameTaken && !e.isRetry:
		return "", fmt.Errorf("the name %s is in use"+unchanged+": choose another, or revoke that token first", e.line.Name())
	case len(tokens)+len(e.line.String()) > MaxTokens:
		return "", fmt.Errorf("the token file has reached %s"+unchanged+": revoke tokens, or use OIDC", textfmt.Size(MaxTokens))
	case closesGateways && !e.standalone && !e.req.GetForce():
		return "", fmt.Errorf("the first token would lock out all clients that use %s without one"+unchanged+
			": apply a token file with a line for anonymous clients first, or use --force", textfmt.List(open))
	case closesGateways:
		p.warnings = append(p.warnings, "This is the first token, so every download now needs one. To undo that, run 'ringmod settings apply --auth-file off --force'.")
	}
	return access.With(tokens, *e.line), nil
}

func nodesThatDropTokens(r *ringmodv1.StatusResponse) (ids []string) {
	for _, m := range r.GetMembers() {
		isRunningNode := m.GetMember().GetRole() == ringmodv1.Role_ROLE_NODE && m.GetReport() != nil
		if isRunningNode && !(ring.Member{Features: m.GetMember().GetFeatures()}).Has(ring.KeepsCreatedTokens) {
			ids = append(ids, m.GetMember().GetId())
		}
	}
	return ids
}

func (e *edit) revoke(b basis, tokens string) (string, error) {
	for _, name := range e.req.GetRevoke() {
		if e.isRetry {
			break
		}
		// Earlier revisions count, so that the command can be repeated, and covers the lines that a conflict has left out.
		files := append([]string{tokens}, sliceutil.Map(b.history, (*ringmodv1.SettingsRevision).GetTokens)...)
		found, err := findTokens(name, sliceutil.Unique(files))
		if err != nil {
			return "", err
		}
		e.revoked = append(e.revoked, found...)
	}
	if tokens == "" {
		return "", nil
	}
	return access.Without(tokens, func(sum tokenHash) bool { return slices.Contains(e.revoked, sum) }), nil
}

// findTokens returns the static tokens with a name or a shortened hash, in the first of the files that has such a line.
func findTokens(name string, files []string) ([]tokenHash, error) {
	for _, file := range files {
		lines := sliceutil.Filter(access.Grants(file), func(l access.Line) bool {
			return l.Name() == name || strings.TrimRight(l.Shown()[1], ".") == strings.TrimRight(name, ".")
		})
		if slices.ContainsFunc(lines, func(l access.Line) bool { return hashOf(l) == tokenHash{} }) {
			return nil, fmt.Errorf("%s names a line without a static token, so %w: apply the token file without that line; 'ringmod settings show --json | jq -r .revision.tokens' prints the file", name, errNoToken)
		}
		if len(lines) > 0 {
			return sliceutil.Map(lines, hashOf), nil
		}
	}
	return nil, fmt.Errorf("the shared settings have no token %s, so %w: see 'ringmod token list'; a person needs a block line instead", textfmt.Line(secret.ShownName(name), 100), errNoToken)
}

// conflictWarnings says what next, an edit of single tokens, drops by ending the conflicts of h.
func conflictWarnings(h revisions.History, next *ringmodv1.SettingsRevision) (warnings []string) {
	if h.Conflicts(revisions.Rules) {
		warnings = append(warnings, "The rules were in conflict, and those in force are kept. Apply the right ones again.")
	}
	if !h.Conflicts(revisions.Tokens) {
		return warnings
	}
	var dropped []string
	after := revisions.History{next}
	for _, r := range h.Current() {
		for _, line := range access.Grants(strings.Join(subtract(r.GetTokens(), next.GetTokens()), "\n")) {
			if !after.IsRevoked(hashOf(line)) {
				dropped = append(dropped, line.Name())
			}
		}
	}
	if len(dropped) > 0 {
		warnings = append(warnings, "The token files were in conflict, and only the lines in force are kept. Apply the file again to restore "+listNames(sliceutil.Unique(dropped))+".")
	}
	return warnings
}

// ListTokens implements ringmodv1.SettingsServiceServer.
func (s *Service) ListTokens(ctx context.Context, _ *ringmodv1.ListTokensRequest) (*ringmodv1.ListTokensResponse, error) {
	history, unreachable, err := s.currentHistory(ctx)
	if err != nil {
		return nil, err
	}
	resp, created := &ringmodv1.ListTokensResponse{Unreachable: unreachable}, make(map[tokenHash]bool)
	for _, line := range history.Created() {
		created[hashOf(line)] = true
	}
	for _, line := range access.Grants(history.Effective().GetTokens()) {
		fields := line.Shown()
		resp.Tokens = append(resp.Tokens, &ringmodv1.TokenLine{Name: fields[0], Token: fields[1], Modules: fields[2], Options: fields[3:], Created: created[hashOf(line)]})
	}
	return resp, nil
}
