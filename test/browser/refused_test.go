package browser

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// atBothWidths runs a test in a new browser for a desktop and for a phone.
func (s *site) atBothWidths(test func(b *tab)) {
	s.t.Helper()
	for _, l := range []layout{light, phone} {
		b := newTab(s.t, s.url)
		b.setLayout(l)
		b.enterAdminTokenWhenAsked()
		test(b)
	}
}

func (s *site) command(args ...string) {
	s.t.Helper()
	if exit, text := s.cluster.Member(nodeNames[0]).Command(s.t.Context(), args...); exit != 0 {
		s.t.Fatal(text)
	}
}

func (b *tab) signInAsAdmin() {
	b.t.Helper()
	b.open("/-/search", http.StatusOK)
	b.follow("header a", "Sign in")
	b.wantText("header", adminName)
}

func TestStaticTokenCanBeSignedOutAndEnteredAgain(t *testing.T) {
	t.Parallel()
	newSite(t, "/go").atBothWidths(func(b *tab) {
		b.signInAsAdmin()
		b.open("/-/m/"+privateModule, http.StatusOK)
		b.audit()
		b.follow("header button", "Sign out")
		b.wantAbsent(adminName, privateModule)
		b.open("/-/m/"+privateModule, http.StatusNotFound)
		b.signInAsAdmin()
		b.open("/-/m/"+privateModule, http.StatusOK)
		if got := b.passwordDialogs(); got != 2 {
			t.Errorf("the browser asked for a token %d times, want once for each sign-in", got)
		}
	})
}

func TestPurgedAndDeniedVersionsKeepTheirPagesAndAreMarked(t *testing.T) {
	t.Parallel()
	const purged, banned = retryModule + "@v1.0.0", "public.example/clock"
	s := newSite(t, "")
	s.command("purge", purged, "--reason", "Leaks a key.")
	s.command("purge", banned, "--reason", "Banned.")
	s.atBothWidths(func(b *tab) {
		b.open("/-/search?q=clock", http.StatusOK)
		b.wantText("#purged", banned, "Banned.")
		b.wantAbsent("go get")
		b.audit()
		b.open("/-/m/"+banned, http.StatusGone)
		b.wantText("#purge", "Banned.")
		b.wantAbsent("go get", "Purged by an unknown", "(unverified)")

		b.signInAsAdmin()
		b.open("/-/m/"+purged, http.StatusGone)
		b.wantText("#purge", "Leaks a key.", "(unverified) on ")
		b.follow("nav a", "Users")
		b.wantText("#required-by", privateModule, "Purged")
		b.wantText("#downloaded-by", adminName, "Purged")
		b.audit()
		b.follow("nav a", "Versions")
		b.wantText("#versions", "Purged", "Leaks a key.")
		b.open(retryPage+"?tab=requirements", http.StatusOK)
		b.wantText("#requirements", "Purged")

		b.open("/-/m/"+deniedModule+"@v1.0.0?tab=users", http.StatusOK)
		b.wantText("#rule", denialReason)
		b.audit()
		b.open("/-/search?q=leaked", http.StatusOK)
		b.wantText(".modules", "Blocked")
	})
}

func TestLatestAndUsersFollowTheGatewayAndTheSelectedVersion(t *testing.T) {
	t.Parallel()
	s := newSite(t, "", upstreamtest.Module{Path: retryModule, Version: "v1.2.0"})
	if err := os.WriteFile(s.rulesFile, []byte(rules+"  - {modules: "+retryModule+", versions: v1.2.0, deny: Broken.}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	systest.EventuallyWithin(t, timeout, "the rule applies", func() bool { return !strings.Contains(s.get("/"+retryModule+"/@v/list", http.StatusOK), "v1.2.0") })
	s.atBothWidths(func(b *tab) {
		b.signInAsAdmin()
		b.open("/-/m/"+retryModule, http.StatusOK)
		b.wantText("#badges", "v1.1.0", "Latest")
		b.follow("nav a", "Users")
		b.wantAbsent(privateModule) // it requires v1.0.0
		b.follow("#user-filters a", "any version")
		b.wantText("#required-by", privateModule)
		b.audit()
		b.open("/-/m/"+retryModule+"@v1.2.0", http.StatusOK)
		b.wantText("#rule", "Broken.", gatewayName+" --rules")
	})
}

func TestListsTellVersionsInUseFromGoModFiles(t *testing.T) {
	t.Parallel()
	const unused, pseudo = "public.example/a-go.mod-file", "v0.0.0-20240102030405-0123456789ab"
	s := newSite(t, "")
	for _, path := range []string{unused, retryModule} {
		s.upstream.Add(upstreamtest.Module{Path: path, Version: pseudo})
		s.get("/"+path+"/@v/"+pseudo+".mod", http.StatusOK)
	}
	s.waitForAPI("versions?version="+pseudo, `"cached":true`, 2)
	s.atBothWidths(func(b *tab) {
		b.open("/", http.StatusOK)
		b.wantText(".modules", retryModule)
		b.wantAbsent(unused)
		b.open("/-/search?q=example+go.mod-file", http.StatusOK)
		b.wantText(".modules", unused, "go.mod only")
		b.open(retryPage+"?tab=versions", http.StatusOK)
		b.wantText("#versions", "go.mod only")
		if !eval[bool](b, `() => [...document.querySelectorAll("#versions .badge")].every(e => e.getBoundingClientRect().right <= e.closest(".scroll").getBoundingClientRect().right)`) {
			t.Error("a status is outside the visible part of the table")
		}
		b.audit()
	})
}
