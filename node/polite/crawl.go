package polite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cache"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	robotsTTL   = 24 * time.Hour // RFC 9309, 2.4
	robotsRetry = time.Hour      // before a robots.txt that could not be read is asked for again
)

// ErrDisallowed is wrapped by the error of a visit that a robots.txt does not allow.
var ErrDisallowed = errors.New("disallowed by robots.txt")

type backgroundKey struct{}

// WithBackground marks work of our own that no client waits for, to which robots.txt applies.
func WithBackground(ctx context.Context) context.Context {
	return context.WithValue(ctx, backgroundKey{}, true)
}

// GetRobots gets the robots.txt of a host over https: the status behind all redirects, and the body. An
// error means that there was no answer.
type GetRobots func(ctx context.Context, host string) (status int, body []byte, err error)

// UseRobots sets how a robots.txt is got, before hosts are used. Without it nothing
// that is marked WithBackground is done.
func (s *Hosts) UseRobots(get GetRobots) { s.robots = get }

// crawl is what a host says to robots.
type robotsState struct {
	lock    chan struct{} // held to use the rest
	rules   *Rules        // nil: unknown
	expires time.Time     // when robots.txt is asked for again
	next    time.Time     // the earliest next visit
}

// Crawl returns nil when path may be visited: at once for what a client waits for, which is
// no robot's visit. What is marked WithBackground needs a robots.txt that allows it, or none
// at all (4xx), and waits for its Crawl-delay, which the whole cluster keeps. Errors are those of
// ctx or *cache.Error: Denied, which wraps ErrDisallowed, or Busy while robots.txt cannot be
// read (5xx, no answer) or when ctx ends before the delay does.
func (h *Host) Crawl(ctx context.Context, path string) error {
	if ctx.Value(backgroundKey{}) == nil {
		return nil
	}
	c := &h.robots
	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if time.Now().After(c.expires) {
		h.readRobots(ctx)
	}
	wait := time.Until(c.next)
	deadline, limited := ctx.Deadline()
	switch {
	case c.rules == nil:
		return &cache.Error{Reason: cache.Busy, Source: h.name, RetryAfter: robotsRetry, Text: "cannot read robots.txt, so background requests are paused"}
	case !c.rules.Allow(path):
		return &cache.Error{Reason: cache.Denied, Source: h.name, Text: "robots.txt disallows background requests for " + path, Err: ErrDisallowed}
	case limited && c.next.After(deadline):
		return &cache.Error{Reason: cache.Busy, Source: h.name, RetryAfter: wait, Text: fmt.Sprintf("robots.txt requires %v between background requests", c.rules.Delay)}
	}
	if err := work.Sleep(ctx, wait); err != nil {
		return err
	}
	c.next = time.Now().Add(time.Duration(float64(c.rules.Delay) / h.share()))
	return nil
}

// readRobots asks the host for its robots.txt. The turn of h.crawl is held.
func (h *Host) readRobots(ctx context.Context) {
	c := &h.robots
	c.rules, c.expires = nil, time.Now().Add(robotsRetry)
	if h.set.robots == nil {
		return
	}
	status, body, err := h.set.robots(ctx, h.name)
	switch {
	case err != nil:
		if ctx.Err() != nil {
			c.expires = time.Time{}
		}
		h.set.log.DebugContext(ctx, "failed to read robots.txt", "upstream", h.name, "err", err)
		return
	case status == http.StatusOK:
		rules := ParseRobots(body)
		c.rules = &rules
	case status >= 400 && status < 500 && status != http.StatusTooManyRequests:
		c.rules = &Rules{}
	default:
		return
	}
	c.expires = time.Now().Add(robotsTTL)
}

const (
	// Agent is what robots.txt calls us.
	Agent = "ringmod"
	// MaxRobots is how much of a robots.txt is read, in bytes (RFC 9309, 2.5).
	MaxRobots = 500 << 10
	maxDelay  = 24 * time.Hour // of a crawl-delay that is believed
)

// Rules are what a robots.txt says to us. The zero Rules allow everything.
type Rules struct {
	Delay time.Duration // between visits; 0 = none is asked for
	rules []rule
}

type rule struct {
	allow   bool
	pattern string
}

// product is the product token at the beginning of a User-agent line.
var product = regexp.MustCompile(`^(\*$|[a-z_-]+)`)

// ParseRobots reads a robots.txt by RFC 9309, with Crawl-delay, which is older than that: the
// groups for Agent, or else those for all. What makes no sense is skipped, as is
// all beyond 500 KiB.
func ParseRobots(data []byte) Rules {
	text := strings.TrimPrefix(string(data[:min(len(data), MaxRobots)]), "\ufeff")
	groups := map[string]*Rules{"*": {}}
	var current []*Rules // that the next rule belongs to
	inAgents := false    // the line before was a User-agent, too: they share what follows
	for line := range strings.FieldsFuncSeq(text, func(c rune) bool { return c == '\r' || c == '\n' }) {
		line, _, _ = strings.Cut(line, "#")
		key, value, ok := strings.Cut(line, ":")
		key, value = strings.ToLower(strings.TrimSpace(key)), strings.TrimSpace(value)
		if !ok {
			continue
		}
		if key != "user-agent" {
			inAgents = inAgents && key != "allow" && key != "disallow" && key != "crawl-delay"
			for _, group := range current {
				group.add(key, value)
			}
			continue
		}
		if !inAgents {
			current = nil
		}
		inAgents = true
		if name := product.FindString(strings.ToLower(value)); name == "*" || name == Agent {
			groups[name] = cmp.Or(groups[name], &Rules{})
			current = append(current, groups[name])
		}
	}
	if ours := groups[Agent]; ours != nil {
		return *ours
	}
	return *groups["*"]
}

func (r *Rules) add(key, value string) {
	switch {
	case key == "crawl-delay":
		if seconds, err := strconv.ParseFloat(value, 64); err == nil && seconds > 0 {
			r.Delay = max(r.Delay, time.Duration(min(seconds, maxDelay.Seconds())*float64(time.Second)))
		}
	case value == "": // allows all, which is how it is anyway
	case key == "allow", key == "disallow":
		r.rules = append(r.rules, rule{key == "allow", normalize(value)})
	}
}

var (
	encoded    = regexp.MustCompile(`%[0-9A-Fa-f]{2}|[^!-~]`)
	unreserved = regexp.MustCompile(`^[\w.~-]$`)
)

// normal spells a path or pattern in one way: no needless percent-encoding, and what is
// not ASCII encoded.
func normalize(path string) string {
	return encoded.ReplaceAllStringFunc(path, func(s string) string {
		if s[0] != '%' {
			return url.PathEscape(s)
		}
		if plain, err := url.PathUnescape(s); err == nil && unreserved.MatchString(plain) {
			return plain
		}
		return strings.ToUpper(s)
	})
}

// Allow reports whether a path, which begins with a slash, may be visited: the longest
// pattern that matches decides, Allow between equals.
func (r *Rules) Allow(path string) bool {
	path = normalize(path)
	longest, allow := -1, true
	for _, rule := range r.rules {
		if n := len(rule.pattern); (n > longest || n == longest && rule.allow) && matches(rule.pattern, path) {
			longest, allow = n, rule.allow
		}
	}
	return allow
}

// matches reports whether a pattern, in which * is anything and $ at its end is the end,
// matches the beginning of a path.
func matches(pattern, path string) bool {
	pattern, whole := strings.CutSuffix(pattern, "$")
	if !whole {
		pattern += "*"
	}
	parts := strings.Split(pattern, "*")
	last := len(parts) - 1
	if last == 0 {
		return path == pattern
	}
	rest, ok := strings.CutPrefix(path, parts[0])
	for _, part := range parts[1:last] {
		_, after, found := strings.Cut(rest, part)
		rest, ok = after, ok && found
	}
	return ok && strings.HasSuffix(rest, parts[last])
}
