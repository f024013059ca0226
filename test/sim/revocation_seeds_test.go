package sim

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/member/membertest"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// faultyOperator applies random faults and commands to a world, while strangers keep requesting a private module.
type faultyOperator struct {
	*settingsWorld

	backups  [][]*ringmodv1.BackupResponse
	requests sync.WaitGroup
	served   atomic.Int64 // private files for the valid token

	mu       sync.Mutex
	enforced []string // the tokens whose revocation has succeeded since the last restore that warned
	restores int
}

func (o *faultyOperator) some(all []*machine, match func(*machine) bool) []*machine {
	return sliceutil.Filter(all, func(m *machine) bool { return match(m) && o.rand.IntN(3) == 0 })
}

func isRunning(m *machine) bool { return m.running != nil }

func isResponsive(m *machine) bool { return m.running != nil && !m.frozen }

// atAnyNode runs a command against a responsive node, if there is one.
func (o *faultyOperator) atAnyNode(command func(*machine)) {
	if nodes := sliceutil.Filter(o.members(ring.Node), isResponsive); len(nodes) > 0 {
		command(o.anyOf(nodes))
	}
}

func (o *faultyOperator) loseDisks(all []*machine) {
	o.logEvent("disks lost: %s", ids(all))
	for _, m := range all {
		if o.thaw(m); isRunning(m) {
			o.crash(m)
		}
		o.wipe(m)
	}
}

func (o *faultyOperator) start(all []*machine) {
	o.logEvent("start %s", ids(all))
	for _, m := range all {
		if o.thaw(m); !isRunning(m) {
			o.restart(m)
		}
	}
}

func (o *faultyOperator) end(all []*machine) {
	clean := o.rand.IntN(2) == 0
	o.logEvent("end %s, cleanly: %t", ids(all), clean)
	for _, m := range all {
		if o.thaw(m); clean {
			o.stopAndWait(m)
		} else {
			o.crash(m)
		}
	}
}

func (o *faultyOperator) partition(side []*machine) {
	o.logEvent("isolate %s", ids(side))
	rest := sliceutil.Filter(o.everyone(), func(m *machine) bool { return !slices.Contains(side, m) })
	o.addCut(cut{from: side, to: rest, both: true, kind: membertest.All})
}

func (o *faultyOperator) endPartitions() {
	o.logEvent("partitions end")
	o.cuts = nil
	o.applyCuts()
}

func (o *faultyOperator) applyTokens(at *machine) (succeeded bool) {
	r, err := o.send(at, &ringmodv1.ApplySettingsRequest{Tokens: o.tokenFile(), Rules: new("")})
	o.logEvent("tokens up to %v revoked at %s: %v, unconfirmed: %v", o.revoked[max(0, len(o.revoked)-1):], at.id, err, unconfirmedIn(r))
	if succeeded = err == nil && len(unconfirmedIn(r)) == 0; succeeded {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.enforced = slices.Clone(o.revoked)
	}
	return succeeded
}

func (o *faultyOperator) revokeAnywhere() {
	o.revoke()
	o.atAnyNode(func(at *machine) { o.applyTokens(at) })
}

func (o *faultyOperator) applyRules(at *machine) {
	_, err := o.send(at, &ringmodv1.ApplySettingsRequest{Rules: new(fmt.Sprintf("rules: [{modules: denied.test/m%d, deny: No.}]", o.rand.IntN(1000)))})
	o.logEvent("rules applied at %s: %v", at.id, err)
}

func (o *faultyOperator) restoreAt(at *machine) {
	o.mu.Lock()
	before := o.enforced
	o.enforced = nil // until the restore has ended without a warning
	o.restores++
	o.mu.Unlock()
	warned := false
	for _, part := range o.backups[o.rand.IntN(len(o.backups))] {
		ctx, cancel := context.WithTimeout(o.t.Context(), time.Minute)
		r, err := ringmodv1.NewBackupServiceClient(o.conn(at)).Restore(ctx, &ringmodv1.RestoreRequest{Part: part})
		cancel()
		warned = warned || r.GetRestoredSettings() || err != nil
	}
	if o.logEvent("restore at %s, warned or failed: %t", at.id, warned); !warned {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.enforced = before
	}
}

// probe starts requests at every gateway. They may wait for a node while further events happen.
func (o *faultyOperator) probe() {
	o.mu.Lock()
	names, restores := slices.Concat([]string{"kept", ""}, o.enforced[max(0, len(o.enforced)-3):]), o.restores
	o.mu.Unlock()
	for _, g := range sliceutil.Filter(o.members(ring.Gateway), isRunning) {
		for _, name := range names {
			private := file(1, 0, []string{".mod", ".zip"}[o.rand.IntN(2)])
			o.requests.Go(func() {
				status, _ := o.statusFor(g, name, private)
				o.mu.Lock()
				defer o.mu.Unlock()
				switch {
				case status != http.StatusOK:
				case name == "kept":
					o.served.Add(1)
				case name == "" || o.restores == restores:
					o.t.Errorf("%v: %s served %s to the token %q", o.elapsed(), g.id, private, name)
				}
			})
		}
	}
}

// wait lets time pass, usually less than it takes to detect a fault, but sometimes enough to remove a node.
func (o *faultyOperator) wait() {
	times := []time.Duration{0, time.Second, 3 * time.Second, 12 * time.Second, 25 * time.Second, 40 * time.Second}
	time.Sleep(times[o.rand.IntN(len(times))])
}

// episode combines a few faults with a revocation, and then ends the faults in a random order.
func (o *faultyOperator) episode() {
	always := func(*machine) bool { return true }
	oneGateway := func() []*machine { return []*machine{o.anyOf(o.members(ring.Gateway))} }
	oneMachine := func() []*machine { return append(oneGateway(), o.anyOf(o.members(ring.Node))) }
	faults := []func(){
		func() { o.partition(oneGateway()) },
		func() { o.end(sliceutil.Filter(oneGateway(), isRunning)) },
		func() { o.freeze(oneGateway()[0]) },
		func() { o.partition(oneMachine()); time.Sleep(removalTime) },
		func() { o.end(sliceutil.Filter(oneMachine(), isRunning)); time.Sleep(removalTime) },
	}
	further := []func(){
		func() { o.partition(o.some(o.everyone(), always)) },
		func() { o.end(o.some(o.everyone(), isRunning)) },
		func() { o.loseDisks(o.some(o.everyone(), always)) },
		func() { o.loseDisks(o.members(ring.Node)); o.start(o.members(ring.Node)) },
		func() { o.loseDisks(o.everyone()); o.start(o.everyone()) },
		func() { o.start(o.some(o.everyone(), always)) },
		func() { o.start(o.members(ring.Gateway)) },
		func() { o.atAnyNode(o.applyRules) },
		func() { o.atAnyNode(o.restoreAt) },
		o.revokeAnywhere,
		o.endPartitions,
	}
	steps := []func(){faults[o.rand.IntN(len(faults))], o.revokeAnywhere}
	for range 4 {
		steps = append(steps, further[o.rand.IntN(len(further))])
	}
	repairs := []func(){o.endPartitions, func() { o.start(o.members(ring.Node)) }, func() { o.start(o.members(ring.Gateway)) }}
	for _, i := range o.rand.Perm(len(repairs)) {
		steps = append(steps, repairs[i])
	}
	for _, step := range steps {
		step()
		o.probe()
		o.wait()
		o.probe()
	}
}

// recover applies the files after all faults have ended, which must succeed and bring back the private module.
func (o *faultyOperator) recover() {
	o.t.Helper()
	time.Sleep(time.Minute)
	o.probe()
	for start := time.Now(); !o.applyTokens(o.anyOf(o.members(ring.Node))); time.Sleep(detectionTime) {
		if time.Since(start) > repairTime {
			o.t.Fatal("the settings cannot be applied although all members are running")
		}
	}
	for _, g := range o.members(ring.Gateway) {
		o.wantPrivate(g, "kept", http.StatusOK)
	}
	o.backups = append(o.backups, o.backup(o.anyOf(o.members(ring.Node))))
}

func TestSeedsGiveNoPrivateFileToAStrangerOrARevokedToken(t *testing.T) {
	t.Parallel()
	eachSeed(t, 2, func(t *testing.T, seed uint64) {
		t.Helper()
		runProtectedWorld(t, seed, []int{2, 2}, func(w *settingsWorld) {
			o := &faultyOperator{settingsWorld: w}
			defer o.requests.Wait()
			o.recover()
			for i := 0; i < 5 && !t.Failed(); i++ {
				o.episode()
				o.recover()
			}
			if o.served.Load() == 0 {
				t.Error("no probe got the private module")
			}
		})
	})
}
