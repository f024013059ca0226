package clusterpage

import (
	"strings"

	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cluster/health"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// state is a badge. The symbol and the label convey it without color.
type state struct {
	Name   string // the value of the attribute data-state
	Label  string
	Symbol string
	Tone   string // a CSS class
}

func verdictState(v ringmodv1.HealthVerdict) state {
	switch v {
	case ringmodv1.HealthVerdict_HEALTH_VERDICT_FAILING:
		return state{"failing", "Failing", "✕", "bad"}
	case ringmodv1.HealthVerdict_HEALTH_VERDICT_DEGRADED:
		return state{"degraded", "Degraded", "▲", "warn"}
	default:
		return state{"ok", "Healthy", "✓", "ok"}
	}
}

// assessment is the cluster's health in the words that a viewer may read.
type assessment struct {
	State    state
	Problems []problem
	Advice   []string
	// Redacted is set if an admin's problems omit details that can reveal modules.
	Redacted bool
}

type problem struct {
	*ringmodv1.HealthReason

	State    state
	Commands []string
}

func assess(status Status, v viewer.Viewer) assessment {
	var a assessment
	judge := health.JudgePublic
	switch {
	case v.SeesCauses():
		judge = health.Judge
	case v.Admin:
		judge, a.Redacted = health.JudgeRestricted, true
	}
	h := judge(status.Response, status.Time)
	a.State = verdictState(h.GetVerdict())
	if v.SeesCauses() || v.Admin { // the advice names members
		a.Advice = health.AdviceToShow(status.Response, h)
	}
	if status.Local && h.GetVerdict() != ringmodv1.HealthVerdict_HEALTH_VERDICT_FAILING {
		a.State = stateUnknown()
	}
	for _, r := range h.GetReasons() {
		p := problem{HealthReason: r, State: verdictState(r.GetVerdict())}
		if r.GetVerdict() == ringmodv1.HealthVerdict_HEALTH_VERDICT_OK {
			p.State = state{"ok", "Notice", "●", "info"}
		}
		for _, s := range spans(r.GetCure()) {
			// Without arguments, the text only mentions a subcommand. Forgetting is a last resort, so it gets no button.
			if words := strings.Fields(s.Text); s.Code && len(words) > 2 && words[1] != "forget" {
				p.Commands = append(p.Commands, s.Text)
			}
		}
		a.Problems = append(a.Problems, p)
	}
	return a
}

// span is a part of a sentence.
type span struct {
	Text string
	Code bool
}

// spans splits text at pairs of backquotes.
func spans(text string) []span {
	parts := strings.Split(text, "`")
	if len(parts)%2 == 0 {
		return []span{{Text: text}}
	}
	all := make([]span, len(parts))
	for i, part := range parts {
		all[i] = span{part, i%2 == 1}
	}
	return all
}
