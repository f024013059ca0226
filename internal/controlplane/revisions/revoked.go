package revisions

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxRevoked limits the revoked tokens that a revision carries, at 8 bytes each. The largest token file has fewer.
const maxRevoked = 1 << 15

// SetRevoked gives next, a result of [History.Next] whose token file is final, its list of revoked tokens. It returns
// the names of the tokens in that file that are revoked in h. They are not on the new list.
func (h History) SetRevoked(next *revision) (revived []string) {
	lists := make(revokedLists)
	revoked := setOf(lists.inForce(h))
	for name, sum := range access.StaticTokens(next.GetTokens()) {
		if revoked[shortHash(sum)] {
			revived = append(revived, name)
		}
	}
	next.Revoked = &ringmodv1.RevokedTokens{Hashes: lists.after(h, next.GetTokens())}
	return revived
}

// revokedLists has the lists that were derived for revisions without one, by ID. A list has short hashes, latest first.
type revokedLists map[uint64][]uint64

// of returns the list of r, which is in h. If an older release created r, it is derived from the ancestors that h still has.
func (l revokedLists) of(h History, r *revision) []uint64 {
	if r.GetRevoked() != nil {
		return r.GetRevoked().GetHashes()
	}
	if _, derived := l[r.GetId()]; !derived {
		ancestors := sliceutil.Filter(h, func(a *revision) bool { return a != r && slices.Contains(r.GetReplaces(), a.GetId()) })
		l[r.GetId()] = l.after(ancestors, r.GetTokens())
	}
	return l[r.GetId()]
}

// inForce returns the union of the heads' lists. It omits the tokens that work, because a head
// that did not change the token file still lists those that another head has brought back.
func (l revokedLists) inForce(h History) []uint64 {
	lists := sliceutil.Map(h.Heads(), func(r *revision) []uint64 { return l.of(h, r) })
	return without(interleave(lists), h.Effective().GetTokens())
}

// after returns the list of a revision that replaces h and has the given token file.
func (l revokedLists) after(h History, tokens string) []uint64 {
	revoked := without(slices.Concat(h.agreedTokens(), l.inForce(h)), tokens)
	return revoked[:min(len(revoked), maxRevoked)]
}

// agreedTokens returns the tokens that are in all token files in force, whatever their names and patterns.
// A token that only one side of a conflict has added is lost, not revoked, if the next file lacks it.
func (h History) agreedTokens() []uint64 {
	files := sliceutil.Filter(h.versions(Tokens), func(r *revision) bool { return r.GetTokens() != "" })
	if len(files) == 0 {
		return nil
	}
	agreed := hashesIn(files[0].GetTokens())
	for _, r := range files[1:] {
		present := setOf(hashesIn(r.GetTokens()))
		agreed = sliceutil.Filter(agreed, func(hash uint64) bool { return present[hash] })
	}
	return agreed
}

// interleave joins lists so that the latest entries of each come first.
func interleave(lists [][]uint64) (all []uint64) {
	for i, more := 0, true; more; i++ {
		more = false
		for _, list := range lists {
			if i < len(list) {
				all, more = append(all, list[i]), true
			}
		}
	}
	return all
}

// without returns the distinct hashes that are not in a token file.
func without(hashes []uint64, tokens string) []uint64 {
	present := setOf(hashesIn(tokens))
	return sliceutil.Unique(sliceutil.Filter(hashes, func(hash uint64) bool { return !present[hash] }))
}

func shortHash(sum [sha256.Size]byte) uint64 { return binary.BigEndian.Uint64(sum[:]) }

func hashesIn(tokens string) (hashes []uint64) {
	for _, sum := range access.StaticTokens(tokens) {
		hashes = append(hashes, shortHash(sum))
	}
	return hashes
}

func setOf(hashes []uint64) map[uint64]bool {
	set := make(map[uint64]bool, len(hashes))
	for _, hash := range hashes {
		set[hash] = true
	}
	return set
}
