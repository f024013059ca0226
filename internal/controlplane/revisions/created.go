package revisions

import (
	"crypto/sha256"
	"slices"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// A static token comes from an applied file, or from 'ringmod token create'. A revision lists those of the second kind, so
// that a file which lacks them does not revoke them, and so that two concurrent commands do not cancel each other.

// Created returns the lines that a command has added to any token file in force, and that are not revoked. While the
// files conflict, [History.Effective] may lack them.
func (h History) Created() (lines []access.Line) {
	if len(h) == 0 {
		return nil
	}
	excluded := setOf(make(revokedLists).inForce(h))
	for _, r := range h.versions(Tokens) {
		marked := setOf(h.marksOf(r))
		for _, line := range access.Grants(r.GetTokens()) {
			if sum, ok := line.Hash(); ok && marked[shortHash(sum)] && !excluded[shortHash(sum)] {
				lines = append(lines, line)
				excluded[shortHash(sum)] = true
			}
		}
	}
	return lines
}

// marksOf returns the hashes of the created tokens in r. If release 0.9.0 has made r, they are those of its newest ancestor with a list.
func (h History) marksOf(r *revision) []uint64 {
	for _, other := range h {
		isSource := other == r || slices.Contains(r.GetReplaces(), other.GetId())
		if isSource && other.GetCreated() != nil {
			return other.GetCreated().GetHashes()
		}
	}
	return nil
}

// SetCreated marks lines of next, a result of [History.Next], as created by a command.
func SetCreated(next *revision, lines []access.Line) {
	next.Created = &ringmodv1.CreatedTokens{}
	for _, line := range lines {
		sum, _ := line.Hash()
		next.Created.Hashes = append(next.Created.Hashes, shortHash(sum))
	}
}

// Revoke gives next, a result of [History.Next] for an edit of single tokens, its list of revoked tokens. Unlike
// [History.SetRevoked], it does not count the other lines that a conflict has left out.
func (h History) Revoke(next *revision, sums [][sha256.Size]byte) {
	revoked := without(append(sliceutil.Map(sums, shortHash), make(revokedLists).inForce(h)...), next.GetTokens())
	next.Revoked = &ringmodv1.RevokedTokens{Hashes: revoked[:min(len(revoked), maxRevoked)]}
}

// IsRevoked reports whether the revisions in force list a token as revoked.
func (h History) IsRevoked(sum [sha256.Size]byte) bool {
	return len(h) > 0 && slices.Contains(make(revokedLists).inForce(h), shortHash(sum))
}
