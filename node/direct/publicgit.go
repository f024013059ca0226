package direct

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/sys/command"
	"github.com/ringmod/ringmod/node/credentials"
)

// maxGitRedirects limits the redirects of a public name's repository. Each starts git again.
const maxGitRedirects = 5

// runPublicGit is runGit for a public name. It applies rewrites and follows redirects itself, so that it
// can check each URL before git contacts it.
func (r *request) runPublicGit(ctx context.Context, loc location, remote, settings string, c command.Command) (anonymous bool, err error) {
	if err := r.checkRepository(ctx, loc); err != nil {
		return false, err
	}
	config, err := r.publicGitConfig(ctx)
	if err != nil {
		return false, err
	}
	run := func(to checkedRoute) (bool, error) {
		v, err := r.startVisit(ctx, credentials.Entry{}, settings+originSetting(to.url), logins{})
		if err != nil {
			return false, err
		}
		defer r.endVisit(ctx, v)
		if err := v.addConfig("[http]\n\tfollowRedirects = false\n" + to.pin); err != nil {
			return false, err
		}
		return r.runGitIn(ctx, v, remote, c)
	}
	to := config.rewrite(remote)
	for range 1 + maxGitRedirects {
		checked, err := r.checkRoute(ctx, config, to, toConnect)
		if err == nil {
			anonymous, err = run(checked)
		}
		e, failed := errors.AsType[*hostError](err)
		if failed && e.location != "" {
			if to.url, err = r.followRedirect(ctx, to, e.location); err == nil {
				continue
			}
		}
		if e, failed := errors.AsType[*hostError](err); failed {
			e.url = remote
			r.recognizeRejection(e)
		}
		return anonymous, err
	}
	return false, &hostError{verdict: verdict{reason: cacheapi.Broken}, url: remote, output: "the host sent too many redirects"}
}

// checkedRoute is a URL that git may contact.
type checkedRoute struct {
	url string
	pin string // a line for [http] that makes git 2.37 and later use the checked addresses; may be empty
}

// checkRoute checks the protocol and the address of a URL for a public name.
func (r *request) checkRoute(ctx context.Context, config publicConfig, to route, use addressUse) (checkedRoute, error) {
	if to.local {
		return checkedRoute{url: to.url}, nil
	}
	u, err := url.Parse(to.url)
	switch {
	case err != nil, u.Host == "":
		return checkedRoute{}, errAmbiguousURL
	case !slices.Contains(anonymousSchemes, u.Scheme):
		return checkedRoute{}, errNeedsLogin
	case u.Host == to.trustedHost:
		return checkedRoute{url: u.String()}, nil
	}
	isHTTP := strings.HasPrefix(u.Scheme, "http")
	if isHTTP && (r.guard.isProxied(u) || config.isProxied(u.Hostname())) {
		use = behindProxy
	}
	addrs, err := r.guard.resolve(ctx, u.Hostname(), use)
	switch {
	case isRefusal(err):
		return checkedRoute{}, err
	case err != nil:
		output := "Could not resolve host: " + u.Hostname()
		return checkedRoute{}, cmp.Or(context.Cause(ctx), error(&hostError{verdict: matchVerdict(output), output: output}))
	case len(addrs) == 0, net.ParseIP(u.Hostname()) != nil:
		return checkedRoute{url: u.String()}, nil
	case !isHTTP:
		u.Host = strings.TrimSuffix(net.JoinHostPort(addrs[0].String(), u.Port()), ":")
		return checkedRoute{url: u.String()}, nil
	}
	list := sliceutil.Map(addrs, func(ip netip.Addr) string { return strings.TrimSuffix(net.JoinHostPort(ip.Unmap().String(), ""), ":") })
	return checkedRoute{url: u.String(), pin: "\tcurloptResolve = " + quoteGit(hostPortOf(u)+":"+strings.Join(list, ",")) + "\n"}, nil
}

// hostPortOf returns the host of an HTTP or HTTPS URL, with an explicit port.
func hostPortOf(u *url.URL) string {
	if u.Scheme == "https" {
		return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "443"))
	}
	return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "80"))
}

// followRedirect returns the URL of the repository to which the Location header of git's first request leads.
func (r *request) followRedirect(ctx context.Context, from route, location string) (string, error) {
	u, err := url.Parse(strings.TrimSuffix(from.url, "/") + refsRequest)
	if err == nil {
		u, err = u.Parse(location)
	}
	if err != nil || (u.Scheme != "https" && u.Scheme != "http") {
		return "", errAmbiguousURL
	}
	if u.Host != from.trustedHost && r.isPrivatePlace(ctx, u) {
		return "", errPrivateRepository
	}
	if !strings.HasSuffix(u.String(), refsRequest) { // git cannot request it, but it may be a step on the way
		if u, err = r.endOfRedirects(ctx, u); err != nil {
			return "", err
		}
	}
	moved := strings.TrimSuffix(u.String(), refsRequest)
	if base, err := url.Parse(moved); err != nil || (base.Host != from.trustedHost && r.isPrivatePlace(ctx, base)) {
		return "", errPrivateRepository
	}
	return moved, nil
}

// endOfRedirects returns the request for refs to which u leads, or else the failure that git would report.
func (r *request) endOfRedirects(ctx context.Context, u *url.URL) (*url.URL, error) {
	resp, err := r.get(ctx, r.web, u.String(), logins{})
	if err != nil {
		return nil, connectionFailure(err)
	}
	defer resp.Body.Close()
	switch last := resp.Request.URL; {
	case strings.HasSuffix(last.String(), refsRequest):
		return last, nil
	case resp.StatusCode >= http.StatusBadRequest:
		return nil, responseFailure(resp, fmt.Sprint("the repository redirects to a page that returned ", resp.StatusCode, " ", http.StatusText(resp.StatusCode)))
	case signInURL.MatchString(last.Host + last.Path):
		return nil, signInError("", false)
	}
	return nil, &hostError{verdict: verdict{reason: cacheapi.Broken}, output: "the repository redirects to a web page"}
}
