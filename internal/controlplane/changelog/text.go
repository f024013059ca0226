package changelog

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Who names an actor, who may be nil, for people.
func Who(a *ringmodv1.Actor) string {
	if a == nil || a.GetVerified() {
		return a.GetName()
	}
	return a.GetName() + " (unverified)"
}

// Describe returns an entry's detail and up to limit of its items, as in "removed token a, b; added rule example.com".
func Describe(c *change, limit int) string {
	const maxName = 120
	var parts []string
	if c.GetDetail() != "" {
		parts = append(parts, c.GetDetail())
	}
	shown, last := c.GetItems()[:min(limit, len(c.GetItems()))], ""
	for _, i := range shown {
		name := textfmt.Line(i.GetName(), maxName)
		if label := i.GetAction() + " " + i.GetType(); label == last {
			parts[len(parts)-1] += ", " + name
		} else {
			parts, last = append(parts, label+" "+name), label
		}
	}
	if rest := len(c.GetItems()) - len(shown) + int(c.GetOmittedItems()); rest > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", rest))
	}
	return strings.Join(parts, "; ")
}

// Summarize says in a sentence who made a change that OfModule found for name, and when.
func Summarize(c *change, name string) string {
	text := map[string]string{Purge: "Purged", Lift: "Purge lifted", Publish: "Published", Import: "Imported"}[c.GetKind()]
	if c.GetSubject() != "" && c.GetSubject() != name {
		text += " (" + c.GetSubject() + ")"
	}
	return fmt.Sprintf("%s by %s on %s UTC.", text, cmp.Or(Who(c.GetActor()), "an unknown operator"), When(c.GetTime()))
}

// When formats a time in UTC.
func When(t *timestamppb.Timestamp) string { return t.AsTime().Format(time.DateTime) }

// Losses returns a sentence for each reason why the nodes no longer have some entries.
func Losses(r *ringmodv1.ListChangesResponse) (sentences []string) {
	for _, kind := range slices.Sorted(maps.Keys(r.GetDropped())) {
		sentences = append(sentences, fmt.Sprintf("Older entries of the kind %q were dropped, up to %s UTC.", kind, When(r.GetDropped()[kind])))
	}
	if r.GetDamaged() {
		sentences = append(sentences, "The node's index was damaged, so earlier entries may be missing unless a backup has been restored since.")
	}
	return sentences
}
