package differential

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/seeds"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// timelineEvents is the number of changes and faults in each seed.
const timelineEvents = 14

func TestAnswersDependOnlyOnCurrentRefsAndStoredVersions(t *testing.T) {
	t.Parallel()
	seeds.Run(t, seeds.Select(t, 3, 20), func(t *testing.T, seed uint64) {
		t.Helper()
		w := newTimeline(t, seed)
		events := []func(){
			w.pushTag, w.pushTag, w.pushCommit, w.pushCommit, w.moveTag, w.moveTag, w.deleteTag, w.deleteTag,
			w.toggleBranch, w.nestBranch, w.rewriteHistory, w.rewriteHistory, w.replaceVersion, w.togglePurge,
			w.cutFetch, w.stopDuringFetch, w.stopIdleNode, w.damageRunningNode, w.damageStoppedNode,
		}
		for range timelineEvents {
			w.checkAnything()
			systest.Pick(w.random, events)()
		}
		if seed%20 == 0 {
			w.moveTagWithoutRefresh()
		}
		w.checkStored()
	})
}

// timeline is one seed's repository and cluster, with a model of what the cluster has stored.
//
// Each event that changes the repository first makes the requests that must see the change
// immediately. It then calls refresh, after which all requests must see it.
type timeline struct {
	t      *testing.T
	random *rand.Rand
	// noise makes the choices that depend on ringmod's files, so that they do not affect later events.
	noise   *rand.Rand
	repo    *liveRepo
	oracle  *oracle
	binary  string
	cluster *harness.Cluster

	stored    map[question]content
	purged    map[question]bool
	cached    map[question]bool // requested since the last refresh
	questions []question        // all that were ever requested
}

func newTimeline(t *testing.T, seed uint64) *timeline {
	t.Helper()
	w := &timeline{
		t: t, random: rand.New(rand.NewPCG(seed, 1)), noise: rand.New(rand.NewPCG(seed, 2)), binary: *binary,
		stored: make(map[question]content), purged: make(map[question]bool), cached: make(map[question]bool),
	}
	if w.binary == "" {
		w.binary = harness.Binary(t)
	}
	w.repo = newLiveRepo(t, w.random)
	chooseHost(seed).apply(t, w.repo.server, liveRepoName)
	w.oracle = newOracle(t, w.repo)
	env, flags := nodeSettings(t, w.repo.server, tokenEntry)
	w.cluster = harness.NewCluster(t, flags...)
	nodes := []string{"n1"}
	if seed%5 == 3 {
		nodes = append(nodes, "n2", "n3")
	}
	for _, name := range nodes {
		w.cluster.StartServe(harness.Spec{Name: name, Env: env, Program: w.binary})
	}
	w.awaitCluster()
	return w
}

func (w *timeline) anyNode() *harness.Process { return systest.Pick(w.noise, w.cluster.Running()) }

func (w *timeline) commandAt(node *harness.Process, args ...string) error {
	if status, stdout, stderr := harness.RunProgram(w.t, w.binary, nil, append(args, "--addr", node.GRPC)...); status != 0 {
		return fmt.Errorf("ringmod %v: exit status %d\n%s%s", args, status, stdout, stderr)
	}
	return nil
}

func (w *timeline) command(args ...string) {
	w.t.Log("ringmod", args)
	if err := w.commandAt(w.anyNode(), args...); err != nil {
		w.t.Fatalf("failed command: %v", err)
	}
}

func (w *timeline) refresh() {
	w.command("refresh", w.repo.root+"/...")
	clear(w.cached)
}

// awaitCluster waits until a refresh from each node reaches all others.
func (w *timeline) awaitCluster() {
	w.cluster.WaitConverged()
	w.cluster.Eventually(systest.Timeout, "a refresh to reach all nodes", func(node *harness.Process) error {
		return w.commandAt(node, "refresh", w.repo.root+"/...")
	})
	clear(w.cached)
}

// sometimes reports true half of the time. Events use it to leave changes unrequested, so that they
// reach a clone without being stored.
func (w *timeline) sometimes() bool { return w.random.IntN(2) == 0 }

func (w *timeline) pushTag() {
	c := w.repo.anyCommit()
	if w.sometimes() {
		_, c = w.repo.advance()
	}
	tag := w.repo.addTag(c)
	if w.sometimes() {
		w.checkUnlessCached(w.repo.byTag(tag))
	}
	w.refresh()
}

func (w *timeline) pushCommit() {
	branch, c := w.repo.advance()
	switch w.random.IntN(3) {
	case 0:
		w.checkUnlessCached(question{w.repo.anyPath(), branch})
	case 1:
		w.check(w.repo.byHash(c))
	case 2:
		w.check(w.versionOf(c))
	}
	w.refresh()
}

// anyTag returns an existing tag, after adding one if there is none.
func (w *timeline) anyTag() string {
	if len(w.repo.tags) == 0 {
		w.pushTag()
	}
	return w.repo.anyName(w.repo.tags)
}

func (w *timeline) moveTag() {
	tag, c := w.anyTag(), w.repo.anyCommit()
	if w.sometimes() {
		_, c = w.repo.advance()
	}
	w.repo.setTag(tag, c)
	w.refresh()
	w.check(w.repo.byTag(tag))
}

func (w *timeline) moveTagWithoutRefresh() {
	tag := w.repo.addTag(w.repo.anyCommit())
	q := w.repo.byTag(tag)
	w.refresh()
	w.checkList(q.path)
	w.check(question{q.path, "main"})
	w.repo.setTag(tag, w.repo.commit("main", w.repo.branches["main"]))
	time.Sleep(61 * time.Second) // all lists, queries and 404 responses expire
	clear(w.cached)
	w.check(q)
	w.check(question{q.path, "main"})
	w.checkList(q.path)
}

func (w *timeline) deleteTag() {
	tag := w.anyTag()
	q := w.repo.byTag(tag)
	w.repo.deleteTag(tag)
	w.refresh()
	if w.sometimes() {
		w.check(q)
	} else {
		w.check(question{q.path, "main"}) // its pseudo-version may have been based on the tag
	}
}

func (w *timeline) toggleBranch() {
	const branch = "feature"
	tip := w.repo.branches[branch]
	if tip == nil {
		tip = w.repo.commit(branch, w.repo.anyCommit())
	} else {
		w.repo.deleteBranch(branch)
	}
	w.checkUnlessCached(question{w.repo.anyPath(), branch})
	w.refresh()
	w.check(w.repo.byHash(tip))
}

// nestBranch replaces a branch with one that git cannot store beside it.
func (w *timeline) nestBranch() {
	from, to := "fix", "fix/login"
	if w.repo.branches[from] == nil {
		from, to = to, from
	}
	w.repo.deleteBranch(from)
	c := w.repo.commit(to, w.repo.anyCommit())
	w.repo.commit(to, c)
	w.refresh()
	w.check(w.versionOf(c))
}

// rewriteHistory force-pushes a branch. Its former tip may no longer be reachable.
func (w *timeline) rewriteHistory() {
	branch := w.repo.anyName(w.repo.branches)
	tip := w.repo.branches[branch]
	abandoned := w.versionOf(tip)
	switch w.random.IntN(4) {
	case 0:
		w.repo.commit(branch, nil)
	case 1:
		w.repo.setBranch(branch, w.repo.anyCommit())
	default:
		w.repo.commit(branch, tip.parent)
	}
	if w.sometimes() {
		w.checkUnlessCached(question{w.repo.anyPath(), branch})
	}
	w.refresh()
	w.check(abandoned)
}

// replaceVersion follows the procedure for a leaked secret, which needs no refresh: move the tag, purge and lift.
func (w *timeline) replaceVersion() {
	tag := w.anyTag()
	q := w.repo.byTag(tag)
	w.check(q)
	if w.sometimes() {
		w.check(question{q.path, w.repo.tags[tag].hash})
	}
	_, c := w.repo.advance()
	w.repo.setTag(tag, c)
	_, stored := w.stored[q]
	if !stored {
		w.refresh() // its 404 is cached
	}
	w.purge(q)
	w.lift(q)
	w.refresh()
}

// togglePurge lifts the active purge, or purges a version that was requested before.
func (w *timeline) togglePurge() {
	if i := slices.IndexFunc(w.questions, func(q question) bool { return w.purged[q] }); i >= 0 {
		w.lift(w.questions[i])
		return
	}
	versions := slices.DeleteFunc(slices.Clone(w.questions), func(q question) bool { return !q.isVersion() })
	if len(versions) > 0 {
		q := systest.Pick(w.random, versions)
		w.purge(q)
		w.checkList(q.path)
	}
}

func (w *timeline) purge(q question) {
	w.command("purge", q.String())
	w.purged[q] = true
	w.check(q)
	delete(w.stored, q)
}

func (w *timeline) lift(q question) {
	w.command("purge", q.String(), "--lift")
	delete(w.purged, q)
	w.check(q)
}
