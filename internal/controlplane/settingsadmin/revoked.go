package settingsadmin

import (
	"errors"
	"fmt"
	"strings"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/cluster/presence"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// listNames joins the names of tokens for a message.
func listNames(names []string) string {
	const maxNames, maxName = 10, 60
	var shown []string
	for _, name := range names[:min(len(names), maxNames)] {
		shown = append(shown, textfmt.Line(name, maxName))
	}
	if len(names) > maxNames {
		return fmt.Sprintf("%s and %d more", strings.Join(shown, ", "), len(names)-maxNames)
	}
	return strings.Join(shown, ", ")
}

func revivalError(names []string) error {
	return fmt.Errorf("--auth-file has revoked tokens, so nothing was applied: %s; remove their lines or give them new tokens, or use --force to let them work again", listNames(names))
}

// planConfirmation plans a revision with the restored files.
func (b basis) planConfirmation(req *ringmodv1.ApplySettingsRequest) (*plan, error) {
	const fix = "run 'ringmod settings apply' with the current --auth-file and --rules, or off for none"
	if b.history.HasConflict() {
		return nil, errors.New("the restored settings are in conflict, so nothing was confirmed: " + fix)
	}
	if len(b.lost) > 0 && !req.GetForce() {
		return nil, fmt.Errorf("a gateway has revision %d, which the backup lacks and which may have revoked tokens, so nothing was confirmed: %s; to confirm anyway, use --force",
			b.lost[0].GetNumber(), fix)
	}
	restored := b.history.Effective()
	p, err := b.plan(&ringmodv1.ApplySettingsRequest{Tokens: new(restored.GetTokens()), Rules: new(restored.GetRules()), Reason: req.GetReason()})
	if err != nil {
		return nil, err
	}
	revisions.SetCreated(p.content, b.history.Created())
	p.entry.Detail = "confirmed the settings of a backup"
	for line := range strings.Lines(access.Redact(restored.GetTokens())) {
		p.confirmed = append(p.confirmed, strings.TrimSuffix(line, "\n"))
	}
	return p, nil
}

// restoredOnGateways returns the IDs of the revisions that gateways know to be restored. The node that told them may be lost,
// and only a new revision lets them serve private modules again.
func restoredOnGateways(reports *ringmodv1.StatusResponse) (ids []uint64) {
	for _, g := range presence.GatewaysWithSettings(reports) {
		if g.GetSettings().GetRestored() {
			ids = append(ids, g.GetSettings().GetCurrent()...)
		}
	}
	return ids
}
