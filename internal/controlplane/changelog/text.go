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

// Summarize says who made a change that OfModule found for name, when, and why.
func Summarize(c *change, name string) string {
	text := map[string]string{Purge: "Purged", Lift: "Purge lifted", Publish: "Published", Import: "Imported"}[c.GetKind()]
	if c.GetSubject() != "" && c.GetSubject() != name {
		text += " (" + c.GetSubject() + ")"
	}
	return attribute(text, c)
}

// SummarizeRule is like Summarize for the latest of the changes from OfRules that added or changed a rule.
// rule is a pattern, followed by any versions. The result is empty if there is no such change.
func SummarizeRule(changes []*change, rule string) string {
	pattern, versions, _ := strings.Cut(rule, " ")
	for _, c := range changes {
		for _, i := range c.GetItems() {
			patterns, rest, _ := strings.Cut(i.GetName(), " ")
			isRule := i.GetType() == "rule" && slices.Contains(strings.Split(patterns, ","), pattern) && strings.HasPrefix(rest, versions)
			switch {
			case !isRule || i.GetAction() == "removed":
			case c.GetKind() == File:
				return fmt.Sprintf("Rule %s in %s on %s UTC.", i.GetAction(), c.GetSubject(), When(c.GetTime()))
			default:
				return attribute("Rule "+i.GetAction(), c)
			}
		}
	}
	return ""
}

func attribute(what string, c *change) string {
	text := fmt.Sprintf("%s by %s on %s UTC.", what, cmp.Or(Who(c.GetActor()), "an unknown operator"), When(c.GetTime()))
	if c.GetReason() != "" {
		text += " Reason: " + c.GetReason()
	}
	return text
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
