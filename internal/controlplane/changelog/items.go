package changelog

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/config/secret"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// MaxText limits each text of an entry, in bytes.
const MaxText = 1000

type item = ringmodv1.ChangeItem

// Complete gives a new entry any missing ID and time, and reduces it to printable text within the limits.
func Complete(c *change) {
	c.Id = cmp.Or(c.GetId(), rand.Uint64())
	c.Time = cmp.Or(c.GetTime(), timestamppb.Now())
	texts := []*string{&c.Subject, &c.Detail, &c.Reason, &c.Digest}
	if a := c.GetActor(); a != nil {
		texts = append(texts, &a.Name, &a.Id)
	}
	for _, text := range texts {
		*text = textfmt.Line(*text, MaxText+len(" …"))
	}
	for _, i := range c.GetItems() {
		i.Name = textfmt.Line(i.GetName(), maxEntrySize/16) // a rule can list many modules
	}
	limitItems(c)
}

// limitItems removes the last items of an entry that is too large, and counts them.
func limitItems(c *change) {
	const framing = 4
	room := maxEntrySize - 8*MaxText
	for n, i := range c.GetItems() {
		if room -= proto.Size(i) + framing; room < 0 {
			c.OmittedItems += uint32(len(c.GetItems()) - n)
			c.Items = slices.Clone(c.GetItems()[:n])
			return
		}
	}
}

// definitions has the content of each named thing in a file. Only the names leave this file.
type definitions map[itemName][]string

type itemName struct{ kind, name string }

func (d definitions) add(kind, name, content string) {
	key := itemName{kind, name}
	d[key] = append(d[key], content)
}

// diff lists what was removed, then what was changed, then what was added.
func diff[T any](before, after T, define func(T) definitions) (items []*item) {
	old, now := define(before), define(after)
	note := func(action string, key itemName) {
		items = append(items, &item{Action: action, Type: key.kind, Name: key.name})
	}
	for key, content := range old {
		if now[key] == nil {
			note("removed", key)
		} else if !slices.Equal(content, now[key]) {
			note("changed", key)
		}
	}
	for key := range now {
		if old[key] == nil {
			note("added", key)
		}
	}
	slices.SortFunc(items, func(a, b *item) int {
		return cmp.Or(cmp.Compare(b.GetAction(), a.GetAction()), cmp.Compare(a.GetType(), b.GetType()), cmp.Compare(a.GetName(), b.GetName()))
	})
	return items
}

// DiffTokens compares two results of access.Normalize.
func DiffTokens(before, after string) []*item { return diff(before, after, defineTokens) }

func defineTokens(normalized string) definitions {
	d := definitions{}
	for _, line := range slices.Sorted(strings.Lines(normalized)) {
		name, rest, _ := strings.Cut(line, " ")
		isBlock := name == "block" && (strings.HasPrefix(rest, "email=") || strings.HasPrefix(rest, "sub=") || strings.HasPrefix(rest, "claim."))
		if !isBlock {
			d.add("token", secret.ShownName(name), rest)
			continue
		}
		for field := range strings.FieldsSeq(rest) {
			claim, people, _ := strings.Cut(field, "=")
			for person := range strings.SplitSeq(strings.Trim(people, `"'`), ",") {
				d.add("block", person, claim)
			}
		}
	}
	return d
}

// DiffRules compares two rules files, either of which may be nil.
func DiffRules(before, after *policy.Rules) []*item {
	return diff(before, after, func(rules *policy.Rules) definitions {
		d := definitions{}
		rules.Each(d.add)
		return d
	})
}

// diffRevisions compares the content of two revisions. before may be nil.
func diffRevisions(before, after *ringmodv1.SettingsRevision) []*item {
	items := DiffTokens(before.GetTokens(), after.GetTokens())
	if before.GetRules() != after.GetRules() {
		old, _ := policy.Parse([]byte(before.GetRules())) // nil without a file
		now, _ := policy.Parse([]byte(after.GetRules()))
		items = append(items, DiffRules(old, now)...)
	}
	return append(items, diff(before.GetUrls(), after.GetUrls(), func(urls []string) definitions {
		d := definitions{}
		for _, u := range urls {
			d.add("url", u, "")
		}
		return d
	})...)
}

// OfRevision returns the entry for a revision. before is nil if the earlier content is unknown.
func OfRevision(before, r *ringmodv1.SettingsRevision) *change {
	c := &change{Kind: Settings, Event: r.GetId(), Time: r.GetTime(), Subject: fmt.Sprintf("revision %d", r.GetNumber()), Reason: r.GetReason()}
	c.Items = diffRevisions(before, r)
	switch {
	case before == nil:
		c.Detail = "the earlier settings are unknown"
	case before.GetTokens() != "" && r.GetTokens() == "":
		c.Detail = "the token file was removed"
	case len(c.GetItems()) == 0:
		c.Detail = "the same tokens and rules, possibly in another order"
	}
	return c
}
