// Package purge removes modules from all nodes and keeps them from being served again. Deleting files
// would not be enough: the next request would fetch them again, and a node that was down would bring them back.
//
// A purge is a Tombstone: a target or target prefix with an epoch, which is a Lamport timestamp.
// For the same name, the higher epoch wins. On a tie, a purge beats a lift, then the greater Text wins,
// and then a permanent purge. Merging Sets is therefore commutative and idempotent. An object stays purged
// until all tombstones that cover it are lifted. Checksum database records are never purged.
//
// A Set marks each purge as permanent, unless it comes from a release up to 0.9.0, in which purges expired
// after 30 days, and is already that old. A lift also expires after 30 days. An expired tombstone is kept
// until the set is full, so that a node that was down for longer still removes its old copies, or learns of
// the lift. A node that returns after the lift was evicted spreads the purge again; the archive's fence
// then protects what was published since. Nodes exchange the ages of tombstones rather than times, so their clocks need not agree.
//
// A purge is sent to all nodes, and each confirms it after saving it and deleting the objects. Each
// node also syncs with every other node when that node comes up, and once a minute. A starting node
// syncs before it serves, but waits at most 5 s, because its copies may be the only reachable ones.
// A node that has no seeds and has never had peers does not wait.
//
// Package archiver deletes the archived files, and a lift is refused until it has, unless forced. Package
// checkin collects the confirmations of gateways.
//
// Tombstones have their own file, so that rebuilding a lost index cannot bring purged files back. An epoch is at
// least the current time in milliseconds, so a new purge supersedes a lift that is restored from a backup. A
// version takes one tombstone per file, because the prefix "v1.0.0-rc." would also match v1.0.0-rc.1.
package purge

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// Limits on the number and size of tombstones.
const (
	MaxTombstones = 16384 // maximum permanent tombstones; expired ones are evicted beyond this total
	MaxText       = 512   // maximum bytes of the reason for a purge

	// maxStored also has room for lifts that have not expired, so that a lift makes room for a purge immediately.
	maxStored = MaxTombstones + 4096

	tombstoneTTL = 30 * 24 * time.Hour // of a tombstone that is not permanent
	maxName      = 2048                // maximum bytes of a name; see cluster.proto
	maxOperator  = 64                  // maximum bytes of an operator's name; see cluster.proto
)

// Name identifies the targets that a tombstone covers.
type Name struct {
	Name   string // an escaped target or target prefix
	Prefix bool   // covers all targets that start with Name
}

// Tombstone records a purge or, if Lifted is set, its cancellation.
type Tombstone struct {
	Name

	Epoch  uint64
	Lifted bool
	Text   string    // the reason that the operator gave
	Made   time.Time // when the command ran, by the local clock; nodes exchange only its age

	// Permanent means that the purge is in force at any age. In a Set, no other tombstone is in force.
	Permanent bool
	// Operator is who ran the command, or "" if unknown.
	Operator string
}

var (
	errSumdb  = errors.New("checksum database records cannot be purged")
	errPrefix = errors.New("a prefix must contain a slash and only characters that are valid in a target")
	errEpoch  = errors.New("epoch is out of range")
	errQuery  = errors.New("only a canonical version can be purged, such as v1.2.3; use 'ringmod explain' to resolve a branch or tag")
)

// Check returns an error, worded for the operator, if n cannot be purged.
func (n Name) Check() error {
	switch {
	case strings.HasPrefix(n.Name, "sumdb/"):
		return errSumdb
	case !n.Prefix:
		_, err := target.Parse(n.Name)
		return err
	case len(n.Name) > maxName || strings.IndexByte(n.Name, '/') < 1 || !utf8.ValidString(n.Name) ||
		strings.ContainsFunc(n.Name, func(r rune) bool { return r == '\\' || unicode.IsControl(r) }):
		return errPrefix
	}
	for element := range strings.SplitSeq(strings.TrimSuffix(n.Name, "/"), "/") {
		if element == "" || element == "." || element == ".." {
			return errPrefix
		}
	}
	return nil
}

func (n Name) matches(name string) bool {
	return n.Name == name || (n.Prefix && strings.HasPrefix(name, n.Name))
}

// supersedes reports whether t wins over o, which has the same name.
func (t Tombstone) supersedes(o Tombstone) bool {
	switch {
	case t.Epoch != o.Epoch:
		return t.Epoch > o.Epoch
	case t.Lifted != o.Lifted:
		return !t.Lifted
	case t.Text != o.Text:
		return t.Text > o.Text
	case t.Permanent != o.Permanent:
		return t.Permanent
	default:
		return t.Operator > o.Operator
	}
}

func (t Tombstone) compare(o Tombstone) int {
	return cmp.Or(cmp.Compare(t.Epoch, o.Epoch), strings.Compare(t.Name.Name, o.Name.Name), sliceutil.TrueFirst(t.Prefix, o.Prefix))
}

// marked returns t, which is permanent if it is a purge in force.
func (t Tombstone) marked() Tombstone {
	t.Permanent = !t.Lifted && (t.Permanent || ageOf(t.Made) < tombstoneTTL)
	return t
}

// hasExpired requires a result of marked.
func (t Tombstone) hasExpired() bool {
	if t.Lifted {
		return ageOf(t.Made) >= tombstoneTTL
	}
	return !t.Permanent
}

func (t Tombstone) err() *cacheapi.Error {
	text := "purged by an operator of this cache"
	if t.Text != "" {
		text += ": " + t.Text
	}
	return &cacheapi.Error{Reason: cacheapi.Purged, Text: text}
}

// CleanText reduces a purge's reason to one line of printable text of at most MaxText bytes.
func CleanText(text string) string { return clean(text, MaxText) }

func clean(text string, limit int) string {
	text = strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, strings.ToValidUTF8(text, ""))
	return strings.ToValidUTF8(text[:min(len(text), limit)], "")
}

// Encode converts t to its wire form, which has an age instead of a time.
func Encode(t Tombstone) *ringmodv1.Tombstone {
	return &ringmodv1.Tombstone{
		Name: t.Name.Name, Prefix: t.Prefix, Epoch: t.Epoch, Lifted: t.Lifted, Text: t.Text, Age: durationpb.New(ageOf(t.Made)), Operator: t.Operator,
		Permanent: t.Permanent,
	}
}

// Decode converts a tombstone from its wire form and validates it.
func Decode(p *ringmodv1.Tombstone) (Tombstone, error) {
	t := Tombstone{
		Name:  Name{p.GetName(), p.GetPrefix()},
		Epoch: p.GetEpoch(), Lifted: p.GetLifted(), Text: CleanText(p.GetText()), Made: time.Now().Add(-max(0, p.GetAge().AsDuration())),
		Operator: clean(p.GetOperator(), maxOperator), Permanent: p.GetPermanent(),
	}
	return t, t.check()
}

func (t Tombstone) check() error {
	err := t.Name.Check()
	if err == nil && (t.Epoch < 1 || t.Epoch > ring.MaxEpoch) {
		err = errEpoch
	}
	if err != nil {
		return fmt.Errorf("tombstone of %.80q: %w", t.Name.Name, err)
	}
	return nil
}

func ageOf(t time.Time) time.Duration { return max(0, time.Since(t)) }
