package differential

import (
	"testing"
	"time"

	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/seeds"
)

// conditions and vendors have coprime lengths, so that consecutive seeds cover all pairs.
var conditions = []struct {
	name string
	play func(*trial)
}{
	{"healthy", func(w *trial) { w.survive(gitserver.Profile{}) }},
	{"expired-token", func(w *trial) { w.lockOut(gitserver.TokenExpired) }},
	{"slow", func(w *trial) { w.survive(gitserver.Profile{Delay: 2 * time.Second}) }},
	{"dropping", func(w *trial) { w.survive(gitserver.Profile{Drops: 1, DropAfter: w.random.IntN(3)}) }},
	{"overloaded", (*trial).overload},
	{"lagging", (*trial).lag},
	{"new-token", (*trial).useNewToken},
	{"clone-only-token", (*trial).useCloneOnlyToken},
	{"token-without-scope", func(w *trial) { w.lockOut(gitserver.TokenNoScope) }},
}

func TestCommandsMatchDirectOnEachHost(t *testing.T) {
	t.Parallel()
	seeds.Run(t, seeds.Select(t, 1, 15), func(t *testing.T, seed uint64) {
		t.Helper()
		c := conditions[seed%uint64(len(conditions))]
		t.Logf("%v, %s", chooseHost(seed).vendor, c.name)
		c.play(newTrial(t, seed))
	})
}

// fill runs the commands of a first day, starting with those that need no history. It returns the files for @latest.
func (w *trial) fill() (latest string) {
	w.match(w.get(w.module.exact))
	latest = w.match(w.get("latest"))
	w.match([]string{"mod", "tidy"})
	w.match(w.get(w.module.revision.hash[:12]))
	return latest
}

// survive expects a condition to change no result.
func (w *trial) survive(p gitserver.Profile) {
	w.fill()
	w.release()
	w.setCondition(p)
	w.match(w.get("latest"))
	w.match(w.get(w.module.branch))
}

// overload lets commands fail for a while, but not at the cost of another clone.
func (w *trial) overload() {
	w.fill()
	w.release()
	w.setCondition(gitserver.Profile{Overloads: 1 + w.random.IntN(2)})
	w.matchEventually(w.get(w.module.branch))
	w.matchEventually(w.get("latest"))
}

// lag requests commits that both replicas have, while they disagree about another branch.
func (w *trial) lag() {
	w.fill()
	w.release()
	w.setCondition(gitserver.Profile{Lagging: true})
	for _, c := range w.module.commits {
		w.repo.commits = append(w.repo.commits, &commit{branch: "other"})
		w.push()
		w.match(w.get(c.hash))
	}
}

// lockOut expects a rejected token to change no selection, and to hide no version.
func (w *trial) lockOut(state gitserver.Token) {
	lastKnown := w.fill()
	pinned := w.get(w.required(lastKnown))
	version := w.release()
	w.setCondition(gitserver.Profile{Token: state})
	if got, err := w.run(w.client, pinned); got != lastKnown {
		w.t.Errorf("a cached version: %v\n%s\nwant\n%s", err, got, lastKnown)
	}
	_ = w.try(w.get("latest"), lastKnown)
	_ = w.try(w.get(version), w.directly(w.get(version)))
	w.setCondition(gitserver.Profile{})
	w.matchEventually(w.get(version))
}

// useNewToken expects the node to wait for a token that it has requested. It cannot know the age of any other.
func (w *trial) useNewToken() {
	w.setCondition(gitserver.Profile{TokenLag: 2 * time.Second})
	if w.setup.vendor != gitserver.GitHub {
		w.matchEventually(w.get(w.module.exact))
	}
	w.fill()
}

// useCloneOnlyToken expects the token to suffice, unless the go-import page needs more.
func (w *trial) useCloneOnlyToken() {
	if pageNeedsLogin := w.setup.vendor == gitserver.GitHub && w.repo.root == w.repo.name(); !pageNeedsLogin {
		w.setCondition(gitserver.Profile{Token: gitserver.TokenCloneOnly})
	}
	w.fill()
}
