package config

import (
	"errors"
	"regexp"
	"strconv"
	"strings"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/source/hostlimit"
)

// The highest limits that an operator may set for a host.
const (
	maxHostRate     = 1e6
	maxHostRequests = 10_000
)

var hostName = regexp.MustCompile(`^([a-z0-9_]([a-z0-9_.-]*[a-z0-9])?|\[[0-9a-f:.]+\])(:\d{1,5})?$`)

func (o *Options) checkHostLimits() error {
	o.LimitsByHost = make(map[string]hostlimit.Limits)
	for _, entry := range o.HostLimits {
		if err := addHostLimit(o.LimitsByHost, entry); err != nil {
			shown := entry[strings.LastIndex(entry, "@")+1:] // a pasted URL may contain a password
			return settings.Usagef("--host-limits: %q: %w", shown, err)
		}
	}
	return nil
}

// HighestHostRequests returns the highest limit on concurrent requests that any host can have.
func (o *Options) HighestHostRequests() int {
	highest := max(o.HostRequests, hostlimit.DefaultAtOnce)
	for _, limits := range o.LimitsByHost {
		highest = max(highest, limits.AtOnce)
	}
	return highest
}

// ExplicitHostRate returns --host-rate, or 0 if the operator has not set it.
func (o *Options) ExplicitHostRate() float64 {
	if o.IsHostRateSet || o.HostRate != hostlimit.DefaultRate {
		return o.HostRate
	}
	return 0
}

// addHostLimit parses HOST=REQUESTS or HOST=RATE/s.
func addHostLimit(all map[string]hostlimit.Limits, entry string) error {
	host, value, ok := strings.Cut(strings.ToLower(entry), "=")
	if !ok || !hostName.MatchString(host) {
		return errors.New("use HOST=REQUESTS or HOST=RATE/s with a plain host name, such as git.example.com=32 or git.example.com=50/s")
	}
	if strings.HasSuffix(host, "]") {
		host = strings.Trim(host, "[]")
	}
	limits := all[host]
	var err error
	switch rate, isRate := strings.CutSuffix(value, "/s"); {
	case isRate && limits.Rate > 0, !isRate && limits.AtOnce > 0:
		return errors.New("this limit of the host is set twice: remove one")
	case isRate:
		if limits.Rate, err = strconv.ParseFloat(rate, 64); err != nil || !(limits.Rate > 0) || limits.Rate > maxHostRate {
			return errors.New("the rate must be above 0 and at most 1000000, such as 50/s")
		}
	default:
		if limits.AtOnce, err = strconv.Atoi(value); err != nil || limits.AtOnce < 1 || limits.AtOnce > maxHostRequests {
			return errors.New("use a number of concurrent requests from 1 to 10000, or a rate such as 50/s")
		}
	}
	all[host] = limits
	return nil
}

func (o *Options) checkHostSettings() error {
	switch {
	case !(o.HostRate > 0) || o.HostRate > maxHostRate:
		return settings.Usagef("--host-rate must be above 0, not %g: use --offline to disable upstream requests", o.HostRate)
	case o.HostRequests < 0 || o.HostRequests > maxHostRequests:
		return settings.Usagef("--host-requests must be from 1 to 10000, or 0 for the default, not %d", o.HostRequests)
	case len(o.Contact) > 256 || strings.ContainsFunc(o.Contact, func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune("()<>\\\"", r) }):
		return settings.Usagef("--contact must be a URL or email address in printable ASCII without spaces, brackets or quotes, not %q", o.Contact)
	}
	return nil
}
