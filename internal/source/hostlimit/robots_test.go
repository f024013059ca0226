package hostlimit

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
)

func TestParseRobotsExtractsThePathRulesAndCrawlDelayForRingmod(t *testing.T) {
	t.Parallel()
	const allowed, denied = true, false
	for name, test := range map[string]struct {
		text  string
		path  string
		allow bool
		delay time.Duration
	}{
		"empty":                      {"", "/a", allowed, 0},
		"disallow all":               {"User-agent: *\nDisallow: /", "/a", denied, 0},
		"empty disallow":             {"User-agent: *\nDisallow:", "/a", allowed, 0},
		"another agent disallowed":   {"User-agent: evil\nDisallow: /", "/a", allowed, 0},
		"own group overrides *":      {"User-agent: *\nDisallow: /\n\nUser-agent: RingMod/1.0\nDisallow: /b", "/a", allowed, 0},
		"only ringmod disallowed":    {"User-agent: ringmod\nDisallow: /\nUser-agent: *\nAllow: /", "/a", denied, 0},
		"another name like ours":     {"User-agent: ringmodder\nDisallow: /", "/a", allowed, 0},
		"named together":             {"User-agent: evil\nUser-agent: ringmod\nDisallow: /", "/a", denied, 0},
		"named twice":                {"User-agent: ringmod\nDisallow: /a\n\nUser-agent: ringmod\nDisallow: /b", "/a/x", denied, 0},
		"longest wins":               {"User-agent: *\nDisallow: /a\nAllow: /a/b", "/a/b/c", allowed, 0},
		"longest wins, disallow":     {"User-agent: *\nAllow: /a\nDisallow: /a/b", "/a/b/c", denied, 0},
		"allow wins between equals":  {"User-agent: *\nDisallow: /a\nAllow: /a", "/a", allowed, 0},
		"star":                       {"User-agent: *\nDisallow: /*/archive", "/o/r/archive/x", denied, 0},
		"star, elsewhere":            {"User-agent: *\nDisallow: /*/archive", "/archive", allowed, 0},
		"end":                        {"User-agent: *\nDisallow: /*.git$", "/o/r.git", denied, 0},
		"end, and more":              {"User-agent: *\nDisallow: /*.git$", "/o/r.git/x", allowed, 0},
		"encoded":                    {"User-agent: *\nDisallow: /%61b", "/ab", denied, 0},
		"encoded, reserved":          {"User-agent: *\nDisallow: /a%2fb", "/a/b", allowed, 0},
		"not ASCII":                  {"User-agent: *\nDisallow: /ä", "/%C3%A4", denied, 0},
		"comments, CR, no space":     {"# hi\rUSER-AGENT:*#x\rdisallow:/a # b\r", "/a", denied, 0},
		"byte order mark":            {"\xef\xbb\xbfUser-agent: *\nDisallow: /", "/a", denied, 0},
		"rules before any group":     {"Disallow: /\nUser-agent: *\nAllow: /", "/a", allowed, 0},
		"sitemap between names":      {"User-agent: evil\nSitemap: x\nUser-agent: *\nDisallow: /", "/a", denied, 0},
		"a delay":                    {"User-agent: *\nCrawl-delay: 2.5\n", "/a", allowed, 2500 * time.Millisecond},
		"huge delay is capped":       {"User-agent: *\nCrawl-delay: 1e300\n", "/a", allowed, maxDelay},
		"invalid delays":             {"User-agent: *\nCrawl-delay: soon\nCrawl-delay: -1\nCrawl-delay: NaN", "/a", allowed, 0},
		"delay in another group":     {"User-agent: *\nCrawl-delay: 5\nUser-agent: ringmod\nDisallow: /b", "/a", allowed, 0},
		"HTML":                       {"<!doctype html><a href='x: y'>", "/a", allowed, 0},
		"rules after the size limit": {strings.Repeat("#\n", MaxRobots) + "User-agent: *\nDisallow: /", "/a", allowed, 0},
	} {
		got := ParseRobots([]byte(test.text))
		if got.Allow(test.path) != test.allow || got.Delay != test.delay {
			t.Errorf("%s: %s allowed %v after %v, want %v after %v", name, test.path, got.Allow(test.path), got.Delay, test.allow, test.delay)
		}
	}
}

func FuzzRobots(f *testing.F) {
	f.Add([]byte("User-agent: *\nDisallow: /*a*$\nAllow: /%41\nCrawl-delay: 3"), "/a/%zz")
	f.Add([]byte("User-agent: ringmod\r\rDisallow: *****\x00"), "")
	f.Fuzz(func(t *testing.T, data []byte, path string) {
		rules := ParseRobots(data)
		rules.Allow(path)
		if rules.Delay < 0 || rules.Delay > maxDelay {
			t.Errorf("a delay of %v", rules.Delay)
		}
		if n := normalize(path); normalize(n) != n {
			t.Errorf("normalize(%q) = %q, but normalizing again gives %q", path, n, normalize(n))
		}
		if !new(Rules).Allow(path) {
			t.Error("the zero Rules disallowed a path")
		}
	})
}

// site fakes a host's robots.txt and counts the requests for it.
type site struct {
	status  int
	body    string
	err     error
	fetches int
}

func (s *site) get(context.Context, string) (int, []byte, error) {
	s.fetches++
	return s.status, []byte(s.body), s.err
}

var auditOptions = cacheapi.Options{Purpose: purpose.Audit}

func TestOnlyBackgroundRequestsAreSubjectToRobotsTxt(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		site   site
		reason cacheapi.Reason
		ok     bool
	}{
		"none":        {site: site{status: 404}, ok: true},
		"forbidden":   {site: site{status: 403}, ok: true},
		"allows":      {site: site{status: 200, body: "User-agent: *\nDisallow: /other"}, ok: true},
		"opted out":   {site: site{status: 200, body: "User-agent: ringmod\nDisallow: /"}, reason: cacheapi.Denied},
		"fails":       {site: site{status: 500}, reason: cacheapi.Busy},
		"too many":    {site: site{status: 429}, reason: cacheapi.Busy},
		"no response": {site: site{err: errors.New("refused")}, reason: cacheapi.Busy},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := New(Config{})
			h := s.Host("git.test", Repository)
			if err := h.Crawl(t.Context(), "/a/b", test.site.get, cacheapi.Options{}); err != nil || test.site.fetches > 0 {
				t.Errorf("%s: client request: %v, robots.txt fetched %d times", name, err, test.site.fetches)
			}
			for range 3 {
				err := h.Crawl(t.Context(), "/a/b", test.site.get, auditOptions)
				if (err == nil) != test.ok || err != nil && cacheapi.ReasonOf(err) != test.reason {
					t.Errorf("%s: got %v, want an error: %v", name, err, !test.ok)
				}
			}
			if test.site.fetches != 1 {
				t.Errorf("%s: robots.txt was fetched %d times, want once", name, test.site.fetches)
			}
			time.Sleep(robotsTTL + time.Second)
			if _ = h.Crawl(t.Context(), "/a/b", test.site.get, auditOptions); test.site.fetches != 2 {
				t.Errorf("%s: robots.txt was fetched %d times in a day, want 2", name, test.site.fetches)
			}
		})
	}
}

func TestNodeWithHalfOfTheUpstreamLimitsWaitsTwiceTheCrawlDelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Share: func() float64 { return 0.5 }})
		get := (&site{status: 200, body: "User-agent: *\nCrawl-delay: 10"}).get
		h, ctx := s.Host("git.test", Repository), t.Context()
		start := time.Now()
		for i := range 3 {
			if err := h.Crawl(ctx, "/a", get, auditOptions); err != nil {
				t.Fatal(err)
			}
			if got, want := time.Since(start), time.Duration(i)*20*time.Second; got != want {
				t.Errorf("request %d after %v, want %v with a share of 0.5", i, got, want)
			}
			short, cancel := context.WithTimeout(ctx, 19*time.Second)
			err := h.Crawl(short, "/b", get, auditOptions)
			cancel()
			if e, ok := errors.AsType[*cacheapi.Error](err); !ok || e.Reason != cacheapi.Busy || e.RetryAfter != 20*time.Second {
				t.Fatalf("with a shorter deadline: %#v, want Busy with RetryAfter 20s", err)
			}
			if err := h.Crawl(ctx, "/b", get, cacheapi.Options{}); err != nil {
				t.Errorf("client request: %v", err)
			}
		}
	})
}
