package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const unlistedAdvice = "Operators, stopped gateways and forgotten nodes are not listed: update their files too."

// rotationAdvice describes the state of a rotation and what to do next.
func rotationAdvice(r *ringmodv1.Rotation) string {
	var sentences []string
	switch groups := r.GetGroups(); {
	case len(groups) > 1 && r.GetKind() == KindClusterKey:
		sentences = unfinishedStepAdvice(groups)
	case len(groups) > 1:
		sentences = differingKeysAdvice(groups)
	case len(r.GetUnknown()) > 0:
	case !r.GetNextStepSafe():
		return "The members have the same cluster key, but their gossip keys differ."
	case len(groups[0].GetTrusts()) == 1:
		return "No rotation is in progress."
	case r.GetKind() == KindClusterKey:
		return finishedStepAdvice(groups[0])
	default:
		return spareKeysAdvice(r.GetKind(), groups[0])
	}
	if unknown := r.GetUnknown(); len(unknown) > 0 {
		sentences = append(sentences, fmt.Sprintf("The keys of %s are unknown.", textfmt.List(unknown)),
			"Start each such member, or run `ringmod forget` if it is permanently lost.")
	}
	return strings.Join(sentences, " ")
}

// generations returns the newest generation that g trusts, the one that it uses and the oldest that it
// trusts. Each step of a rotation raises one of them, in this order.
func generations(g *ringmodv1.RotationGroup) []uint32 {
	keys := g.GetTrusts()
	return []uint32{keys[len(keys)-1].GetGeneration(), g.GetUses().GetGeneration(), keys[0].GetGeneration()}
}

// lastStep returns the step of a cluster key rotation that g has taken last, from 1 to 3.
func lastStep(g *ringmodv1.RotationGroup) int {
	switch p := generations(g); {
	case p[1] < p[0]:
		return 1
	case p[2] < p[1]:
		return 2
	default:
		return 3
	}
}

func finishedStepAdvice(g *ringmodv1.RotationGroup) string {
	step, newest := lastStep(g), generations(g)[0]
	next := fmt.Sprintf("use generation %d", newest)
	if step > 1 {
		next = fmt.Sprintf("stop trusting generation %d", generations(g)[2])
	}
	return fmt.Sprintf("Step %d of 3 is complete. %s Then run `ringmod rotate DIR` to %s.", step, unlistedAdvice, next)
}

func unfinishedStepAdvice(groups []*ringmodv1.RotationGroup) []string {
	newest := slices.MaxFunc(groups, func(a, b *ringmodv1.RotationGroup) int { return slices.Compare(generations(a), generations(b)) })
	var behind, keyless []string
	for _, g := range groups {
		switch {
		case g == newest:
		case slices.Equal(generations(g), generations(newest)):
			return []string{
				"Members at the same step have different keys. Copy the key files from one directory to all of them.",
				"During a move from certificates, they also need the same CAs.",
			}
		case generations(g)[0] == 0:
			keyless = append(keyless, g.GetMembers()...)
		default:
			behind = append(behind, g.GetMembers()...)
		}
	}
	sentences := []string{fmt.Sprintf("Step %d of 3 is in progress.", lastStep(newest))}
	if len(behind) > 0 {
		sentences = append(sentences, fmt.Sprintf("Copy the current key file to %s.", textfmt.List(unique(behind))))
	}
	if len(keyless) > 0 {
		sentences = append(sentences, fmt.Sprintf("Restart %s with --cluster-key-file.", textfmt.List(unique(keyless))))
	}
	return sentences
}

// spareKeysAdvice covers both directions, because CAs and gossip keys do not show which is newer.
func spareKeysAdvice(kind string, g *ringmodv1.RotationGroup) string {
	var spare []string
	for _, k := range g.GetTrusts() {
		if k.GetId() != g.GetUses().GetId() {
			spare = append(spare, k.GetId())
		}
	}
	advice := fmt.Sprintf("All members use %s: keep it. They also trust %s: use that next if it is new, or remove it if it is old.",
		g.GetUses().GetId(), textfmt.List(spare))
	if kind == KindCA {
		advice += " " + unlistedAdvice
	}
	return advice
}

func differingKeysAdvice(groups []*ringmodv1.RotationGroup) []string {
	var used, partlyTrusted []string
	for _, g := range groups {
		used = append(used, g.GetUses().GetId())
		for _, k := range g.GetTrusts() {
			if slices.ContainsFunc(groups, func(other *ringmodv1.RotationGroup) bool { return !trusts(other, k) }) {
				partlyTrusted = append(partlyTrusted, k.GetId())
			}
		}
	}
	sentences := []string{"Members differ: finish the current step on all of them."}
	if len(partlyTrusted) > 0 {
		sentences = append(sentences, fmt.Sprintf("Only some trust %s.", textfmt.List(unique(partlyTrusted))))
	}
	if used = unique(used); len(used) > 1 {
		sentences = append(sentences, fmt.Sprintf("Keys %s are in use and must not be removed.", textfmt.List(used)))
	}
	return sentences
}
