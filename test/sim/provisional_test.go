package sim

import (
	"context"
	"net/http"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// completionPass is long enough for each node to make a pass over its incomplete versions.
const completionPass = 7 * time.Minute

// runWithUnrequestedTags runs a test after version 0 of each module has been built. Version 1 is the latest.
func runWithUnrequestedTags(t *testing.T, test func(w retainedWorld)) {
	t.Helper()
	runRegions(t, func(*config.Options, *daemon.Machine) {}, func(w retainedWorld) {
		w.buildOldVersions(retainedModules)
		w.awaitBacklog()
		test(w)
	})
}

// awaitBacklog waits until no node has anything to fetch for an outage.
func (w retainedWorld) awaitBacklog() {
	w.t.Helper()
	isBusy := func(p *process) bool { return p.NodeRole.Backlog() > 0 }
	w.sleep(time.Second)
	for start := time.Now(); slices.ContainsFunc(w.nodesUp(""), isBusy); w.sleep(time.Second) {
		if time.Since(start) > 2*time.Minute {
			w.t.Fatal("the nodes still have a backlog")
		}
	}
	w.sleep(2 * time.Second) // for replication
}

func (w retainedWorld) tagAll(version int, v variant) {
	for mod := range retainedModules {
		w.ledger.tag(publishedFamily.version(mod, version), v)
	}
}

func (w retainedWorld) refreshPrivateModules() {
	if err := w.admin(w.machines["r1-n1"], func(ctx context.Context, admin ringmodv1.AdminServiceClient) error {
		_, err := admin.Refresh(ctx, &ringmodv1.RefreshRequest{Subject: &ringmodv1.RefreshRequest_Prefix{Prefix: privateHost}})
		return err
	}); err != nil {
		w.t.Fatal(err)
	}
	w.awaitBacklog()
}

// wantSmallFiles checks the .info and .mod of a version of each module, at each gateway.
func (w retainedWorld) wantSmallFiles(version int, want variant) {
	w.t.Helper()
	for _, gw := range w.gateways() {
		for mod := range retainedModules {
			for _, file := range filesOf(publishedFamily.version(mod, version))[:2] {
				status, body, detail := w.request(gw.host, w.clients.client(gw), file.String(), nil)
				if status != http.StatusOK || variantOf(file, body) != want.forFile(file) {
					w.t.Errorf("%s returns %d %q for %s, want variant %d: %s", gw.id, status, body, file, want, detail)
				}
			}
		}
	}
}

func TestUnrequestedPrivateTagCanMoveAfterTheFirstBuildOfItsModule(t *testing.T) {
	t.Parallel()
	runWithUnrequestedTags(t, func(w retainedWorld) {
		w.sleep(completionPass)
		w.tagAll(1, 1)
		w.wantSmallFiles(1, 1)
	})
}

func TestProvisionalCopyOutlastsARestartAndNeverBecomesPermanent(t *testing.T) {
	t.Parallel()
	runWithUnrequestedTags(t, func(w retainedWorld) {
		w.failUpstream()
		w.restartAll(false)
		w.wantSmallFiles(1, 0)

		w.tagAll(1, 1)
		w.ledger.record(func() { w.ledger.upstreamFaults.set(false) })
		w.sleep(documentExpiry)
		w.wantSmallFiles(1, 1)
	})
}

func TestNewlyListedPrivateTagHasItsSmallFilesInAnOutage(t *testing.T) {
	t.Parallel()
	runWithUnrequestedTags(t, func(w retainedWorld) {
		w.tagAll(2, 0)
		w.sleep(documentExpiry)
		w.wantEverywhere("after the tag", "/@v/list", 0, 1, 2)
		w.awaitBacklog()
		w.failUpstream()
		w.wantSmallFiles(2, 0)
	})
}

func TestRefreshRenewsTheProvisionalCopyOfAMovedTag(t *testing.T) {
	t.Parallel()
	runWithUnrequestedTags(t, func(w retainedWorld) {
		w.tagAll(1, 1)
		w.refreshPrivateModules()
		w.failUpstream()
		w.wantSmallFiles(1, 1)
	})
}

func TestProvisionalCopyDoesNotBringBackATagThatWasFoundMissing(t *testing.T) {
	t.Parallel()
	runWithUnrequestedTags(t, func(w retainedWorld) {
		m := publishedFamily.version(0, 1)
		want := func(status string) {
			if got, _ := w.resolve(w.machines["r1-g"], filesOf(m)[0].String()); got != status {
				w.t.Errorf("got %q, want status %s", got, status)
			}
		}
		w.ledger.untag(m)
		want("404")
		w.sleep(documentExpiry)
		w.failUpstream()
		want("502")
	})
}

func TestListsAndProvisionalCopiesOutlastTheReplacementOfEachDisk(t *testing.T) {
	t.Parallel()
	withReplicas(t, func(*config.Options, *daemon.Machine) {}, func(w retainedWorld) {
		w.buildOldVersions(retainedModules)
		w.awaitBacklog()
		w.failUpstream()
		for _, m := range w.nodes("") {
			w.loseDisk(m)
			w.heal()
			if _, err := w.converge(convergeTimeout); err != nil {
				t.Fatal(err)
			}
			w.sleep(5 * time.Second)
		}
		w.wantEverywhere("with new disks", "/@v/list", 0, 1)
		w.wantSmallFiles(1, 0)
	})
}

func TestRefreshRenewsAProvisionalCopyAfterARestart(t *testing.T) {
	t.Parallel()
	runWithUnrequestedTags(t, func(w retainedWorld) {
		w.restartAll(false)
		w.tagAll(1, 1)
		w.refreshPrivateModules()
		w.failUpstream()
		w.wantSmallFiles(1, 1)
	})
}

func TestFailedRenewalOfAProvisionalCopyIsRetried(t *testing.T) {
	t.Parallel()
	runWithUnrequestedTags(t, func(w retainedWorld) {
		w.tagAll(1, 1)
		w.failUpstream()
		w.refreshPrivateModules()
		w.ledger.record(func() { w.ledger.upstreamFaults.set(false) })
		w.sleep(completionPass)
		w.failUpstream()
		w.wantSmallFiles(1, 1)
	})
}

func TestLiftedPrivateTagHasItsNewSmallFilesInAnOutage(t *testing.T) {
	t.Parallel()
	for name, wasStored := range map[string]bool{"unrequested": false, "stored": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runWithUnrequestedTags(t, func(w retainedWorld) {
				for mod := range retainedModules {
					m, node := publishedFamily.version(mod, 1), w.machines["r1-n1"]
					if wasStored {
						w.downloadAll(w.machines["r1-g"], m)
						w.sleep(10 * time.Second)
					}
					purge := w.purgeVersion(node, m)
					w.ledger.tag(m, 1)
					w.sleep(time.Second)
					w.liftPurge(node, purge)
				}
				w.wantEverywhere("after the lift", "/@v/list", 0, 1)
				w.awaitBacklog()
				w.failUpstream()
				w.wantSmallFiles(1, 1)
			})
		})
	}
}

func TestTagThatBecomesTheLatestHasItsSmallFilesInAnOutage(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(retainedWorld, module.Version){
		"deletion seen in the list": func(w retainedWorld, m module.Version) {
			w.ledger.untag(m)
			w.resolve(w.machines["r1-g"], m.Path+"/@v/list")
		},
		"deletion seen in a 404": func(w retainedWorld, m module.Version) {
			w.ledger.untag(m)
			w.resolve(w.machines["r1-g"], filesOf(m)[0].String())
		},
		"purge": func(w retainedWorld, m module.Version) {
			w.purgeVersion(w.machines["r1-n1"], m)
			w.resolve(w.machines["r1-g"], m.Path+"/@v/list")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runWithUnrequestedTags(t, func(w retainedWorld) {
				w.tagAll(2, 0)
				w.tagAll(3, 0)
				w.wantEverywhere("after the tags", "/@v/list", 0, 1, 2, 3)
				w.sleep(documentExpiry)
				for mod := range retainedModules {
					remove(w, publishedFamily.version(mod, 3))
				}
				w.awaitBacklog()
				w.failUpstream()
				w.sleep(documentExpiry)
				w.wantEverywhere("in the outage", "/@v/list", 0, 1, 2)
				w.wantSmallFiles(2, 0)
			})
		})
	}
}
