package settingsadmin

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/controlplane/revisions"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// completeTokens returns the token file that req applies: with its redactions resolved, and with the created
// tokens that it lacks. It marks the created tokens in p's revision, also if req has no token file.
func (b basis) completeTokens(req *ringmodv1.ApplySettingsRequest, p *plan) (string, error) {
	created := b.history.Created()
	if req.Tokens == nil {
		revisions.SetCreated(p.content, created)
		return "", nil
	}
	file := access.Redacted(req.GetTokens())
	tokens, err := file.Resolve(p.before.GetTokens())
	if err != nil {
		return "", fmt.Errorf("--auth-file: %w", err)
	}
	present, written := hashSet(tokens), hashSet(string(file))
	created = slices.DeleteFunc(created, func(l access.Line) bool { return written[hashOf(l)] }) // the file has taken it over
	omitted := sliceutil.Filter(created, func(l access.Line) bool { return !present[hashOf(l)] })
	names := listNames(sliceutil.Map(omitted, access.Line.Name))
	// Whoever has edited the output of 'settings show' or removes the file probably wants them revoked, but may not know of them.
	// After a restore, the file must be all that works.
	mayMeanRevocation := tokens == "" || file.HasRedactions()
	switch {
	case len(omitted) == 0:
	case b.history.IsRestored() || (mayMeanRevocation && req.GetForce()):
		created = sliceutil.Filter(created, func(l access.Line) bool { return present[hashOf(l)] })
		p.warnings = append(p.warnings, "These tokens from 'ringmod token create' are not in the file, and are revoked: "+names+".")
	case mayMeanRevocation:
		return "", fmt.Errorf("--auth-file lacks tokens from 'ringmod token create', so nothing was applied: %s; "+
			"add their lines from 'ringmod settings show', or revoke them with 'ringmod token revoke' or --force", names)
	default:
		for _, line := range omitted {
			tokens = access.With(tokens, line)
		}
		p.warnings = append(p.warnings, "These tokens from 'ringmod token create' are not in the file, and keep working until 'ringmod token revoke': "+names+".")
	}
	revisions.SetCreated(p.content, created)
	return tokens, nil
}

type tokenHash = [sha256.Size]byte

func hashOf(l access.Line) tokenHash {
	sum, _ := l.Hash()
	return sum
}

func hashSet(tokens string) map[tokenHash]bool {
	set := make(map[tokenHash]bool)
	for _, sum := range access.StaticTokens(tokens) {
		set[sum] = true
	}
	return set
}
