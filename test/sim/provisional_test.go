package sim

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/cluster/egress"
	"github.com/ringmod/ringmod/internal/daemon"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// repositorySource presents the private modules as coming from version control.
type repositorySource struct{ ledgerSource }

func (s repositorySource) SourceOf(path string) egress.Source {
	if isPrivate(path) {
		return egress.Repository(path)
	}
	return s.ledgerSource.SourceOf(path)
}

// runWithUnrequestedTags runs a test after version 0 of each module has been built. Version 1 is the latest.
func runWithUnrequestedTags(t *testing.T, test func(w retainedWorld)) {
	t.Helper()
	runRegions(t, func(_ *daemon.Options, m *daemon.Machine) {
		if source, ok := m.Upstream.(ledgerSource); ok {
			m.Upstream = repositorySource{source}
		}
	}, func(w retainedWorld) {
		w.buildOldVersions(retainedModules)
		w.sleep(30 * time.Second)
		test(w)
	})
}

func (w retainedWorld) tagAll(version int, v variant) {
	for mod := range retainedModules {
		w.ledger.tag(publishedFamily.version(mod, version), v)
	}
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
		w.sleep(7 * time.Minute) // includes a pass over the incomplete versions
		w.tagAll(1, 1)
		w.wantSmallFiles(1, 1)
	})
}

func TestProvisionalCopyOutlastsARestartAndBecomesPermanentOnceServed(t *testing.T) {
	t.Parallel()
	runWithUnrequestedTags(t, func(w retainedWorld) {
		w.failUpstream()
		w.restartAll(false)
		w.wantSmallFiles(1, 0)

		w.tagAll(1, 1)
		w.ledger.record(func() { w.ledger.upstreamFaults.set(false) })
		w.restartAll(false)
		w.wantSmallFiles(1, 0)
	})
}

func TestNewlyListedPrivateTagHasItsSmallFilesInAnOutage(t *testing.T) {
	t.Parallel()
	runWithUnrequestedTags(t, func(w retainedWorld) {
		w.tagAll(2, 0)
		w.sleep(documentExpiry)
		w.wantEverywhere("after the tag", "/@v/list", 0, 1, 2)
		w.sleep(30 * time.Second)
		w.failUpstream()
		w.wantSmallFiles(2, 0)
	})
}

func TestRefreshRenewsTheProvisionalCopyOfAMovedTag(t *testing.T) {
	t.Parallel()
	runWithUnrequestedTags(t, func(w retainedWorld) {
		w.tagAll(1, 1)
		if err := w.admin(w.machines["r1-n1"], func(ctx context.Context, admin ringmodv1.AdminServiceClient) error {
			_, err := admin.Refresh(ctx, &ringmodv1.RefreshRequest{Subject: &ringmodv1.RefreshRequest_Prefix{Prefix: privateHost}})
			return err
		}); err != nil {
			w.t.Fatal(err)
		}
		w.sleep(15 * time.Second)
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

func TestUnrequestedPrivateTagIsRestoredFromTheArchiveAfterAnHour(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow; run by make test-long")
	}
	runWithUnrequestedTags(t, func(w retainedWorld) {
		w.sleep(time.Hour + time.Minute)
		w.failUpstream()
		w.restartAll(true)
		w.wantSmallFiles(1, 0)
	})
}
