package hostlimit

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

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	robotsTTL   = 24 * time.Hour // RFC 9309, 2.4
	robotsRetry = time.Hour      // delay before retrying a robots.txt that could not be read
)

// ErrDisallowed is wrapped by the error for a request that robots.txt forbids.
var ErrDisallowed = errors.New("disallowed by robots.txt")

// GetRobots fetches a host's robots.txt over HTTPS, following redirects, and returns the final
// status and body. An error means that no complete response was received.
type GetRobots func(ctx context.Context, host string) (status int, body []byte, err error)

type robotsState struct {
	lock    chan struct{} // guards the other fields
	rules   *Rules        // nil if robots.txt has not been read successfully
	expires time.Time     // when to fetch robots.txt again
	next    time.Time     // earliest time of the next background request
}

// Crawl waits until path may be requested. Client requests are always allowed immediately. A
// background request needs a robots.txt that allows it or does not exist (4xx), and
// waits for the Crawl-delay, which applies to the cluster as a whole.
//
// The error is ctx.Err() or a *cacheapi.Error. The latter has reason Denied and wraps ErrDisallowed if
// the path is forbidden. It has reason Busy if robots.txt cannot be read (429, 5xx or no response),
// or if the delay would outlast the deadline of ctx.
func (h *Host) Crawl(ctx context.Context, path string, get GetRobots, o cacheapi.Options) error {
	if o.May(purpose.IgnoreRobots) {
		return nil
	}
	c := &h.robots
	if !work.Send(ctx, c.lock, struct{}{}) {
		return ctx.Err()
	}
	defer func() { <-c.lock }()
	if time.Now().After(c.expires) {
		h.readRobots(ctx, get)
	}
	wait := time.Until(c.next)
	deadline, limited := ctx.Deadline()
	switch {
	case c.rules == nil:
		return &cacheapi.Error{Reason: cacheapi.Busy, Source: h.name, RetryAfter: robotsRetry, Text: "cannot read robots.txt, so background requests are paused"}
	case !c.rules.Allow(path):
		return &cacheapi.Error{Reason: cacheapi.Denied, Source: h.name, Text: "robots.txt disallows background requests for " + path, Err: ErrDisallowed}
	case limited && c.next.After(deadline):
		return &cacheapi.Error{Reason: cacheapi.Busy, Source: h.name, RetryAfter: wait, Text: fmt.Sprintf("robots.txt requires %v between background requests", c.rules.Delay)}
	}
	if err := work.Sleep(ctx, wait); err != nil {
		return err
	}
	c.next = time.Now().Add(time.Duration(float64(c.rules.Delay) / h.set.cfg.share()))
	return nil
}

// readRobots fetches the host's robots.txt. h.robots.lock must be held.
func (h *Host) readRobots(ctx context.Context, get GetRobots) {
	c := &h.robots
	c.rules, c.expires = nil, time.Now().Add(robotsRetry)
	status, body, err := get(ctx, h.name)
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
	// Agent is ringmod's user agent name in robots.txt.
	Agent = "ringmod"
	// MaxRobots is the maximum number of bytes read from a robots.txt (RFC 9309, 2.5).
	MaxRobots = 500 << 10
	maxDelay  = 24 * time.Hour // caps Crawl-delay
)

// Rules holds the robots.txt rules that apply to ringmod. The zero value allows everything.
type Rules struct {
	Delay time.Duration // the Crawl-delay between requests, or zero
	rules []rule
}

type rule struct {
	allow   bool
	pattern string
}

// product matches the product token at the start of a User-agent value.
var product = regexp.MustCompile(`^(\*$|[a-z_-]+)`)

// ParseRobots parses a robots.txt according to RFC 9309, plus the Crawl-delay extension. It returns
// the rules for Agent or, if no group names it, those for "*". Invalid lines and everything after
// MaxRobots bytes are ignored.
func ParseRobots(data []byte) Rules {
	text := strings.TrimPrefix(string(data[:min(len(data), MaxRobots)]), "\ufeff")
	groups := map[string]*Rules{"*": {}}
	var current []*Rules // the groups to which the next rule belongs
	inAgents := false    // within a run of User-agent lines, which share the following rules
	for line := range strings.FieldsFuncSeq(text, func(c rune) bool { return c == '\r' || c == '\n' }) {
		line, _, _ = strings.Cut(line, "#")
		key, value, ok := strings.Cut(line, ":")
		key, value = strings.ToLower(strings.TrimSpace(key)), strings.TrimSpace(value)
		if !ok {
			continue
		}
		if key != "user-agent" {
			isRule := key == "allow" || key == "disallow" || key == "crawl-delay"
			inAgents = inAgents && !isRule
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
	case value == "": // an empty pattern has no effect
	case key == "allow", key == "disallow":
		r.rules = append(r.rules, rule{key == "allow", normalize(value)})
	}
}

var (
	encoded    = regexp.MustCompile(`%[0-9A-Fa-f]{2}|[^!-~]`)
	unreserved = regexp.MustCompile(`^[\w.~-]$`)
)

// normalize puts a path in the form used for matching: unreserved characters are decoded, and all
// characters other than visible ASCII are percent-encoded.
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

// Allow reports whether path, which begins with a slash, may be requested. The longest matching
// pattern decides, and an Allow rule wins a tie.
func (r *Rules) Allow(path string) bool {
	path = normalize(path)
	longest, allow := -1, true
	for _, rule := range r.rules {
		n := len(rule.pattern)
		outranks := n > longest || (n == longest && rule.allow)
		if outranks && matches(rule.pattern, path) {
			longest, allow = n, rule.allow
		}
	}
	return allow
}

// matches reports whether pattern matches a prefix of path. A pattern that ends with "$" must match
// all of path. A "*" matches any sequence of characters.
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
