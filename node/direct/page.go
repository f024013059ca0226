package direct

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/modules/goimport"
	"github.com/ringmod/ringmod/internal/source/redial"
	"github.com/ringmod/ringmod/node/credentials"
)

const (
	maxPageSize    = 4 << 20 // of the part before the body
	maxTagsPerPage = 8
	maxTagSize     = 4 << 10
)

// page is the response to a ?go-get=1 request.
type page struct {
	tags     []goimport.Tag // only those that can apply to the page's path
	hasLogin bool           // the request had one
	signIn   bool           // the request was for a private module, and has led to a sign-in page
}

func (d *Direct) newTransport(insecure bool) redial.Transport {
	config := &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: insecure}
	for _, file := range []string{d.cfg.CAFile, d.getenv("SSL_CERT_FILE")} {
		data, err := textfile.PEM.ReadFile(file)
		if err != nil { // the file is optional, and requests report an untrusted certificate
			continue
		}
		if config.RootCAs == nil {
			system, _ := x509.SystemCertPool()
			config.RootCAs = cmp.Or(system, x509.NewCertPool())
		}
		config.RootCAs.AppendCertsFromPEM(textfile.Decode(data))
	}
	proxy := proxyFromEnv(d.cfg.Env)
	return redial.Transport{Transport: &http.Transport{
		DialContext:         redial.Dialer(redial.MinTimeout), // leaves half of the default timeout in get for the repeat
		Proxy:               func(req *http.Request) (*url.URL, error) { return proxy(req.URL) },
		TLSClientConfig:     config,
		MaxIdleConnsPerHost: 16,
		IdleConnTimeout:     30 * time.Second,
	}}
}

var errInsecureRedirect = errors.New("redirected from a secure URL to an insecure one")

// get requests a URL and follows redirects. Each HTTPS host gets the login that is meant for it.
func (r *request) get(ctx context.Context, web transport, url string, logins logins) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	r.identify(req)
	logins.authorize(req)
	client := r.client(web, logins)
	client.Timeout = 2 * r.cfg.Silence
	return client.Do(req)
}

// identify sets the headers that name this node.
func (d *Direct) identify(req *http.Request) {
	for name, value := range map[string]string{"User-Agent": d.cfg.Agent, "Via": d.cfg.Via} {
		if value != "" {
			req.Header.Set(name, value)
		}
	}
	if strings.HasSuffix(req.URL.String(), refsRequest) {
		req.Header.Set("User-Agent", d.gitAgent())
	}
}

// client returns a client without a timeout that checks each redirect.
func (r *request) client(web transport, logins logins) *http.Client {
	return &http.Client{Transport: web, CheckRedirect: func(req *http.Request, via []*http.Request) error {
		req.Header.Del("Referer")
		logins.authorize(req)
		isPage := via[0].URL.Query().Has("go-get") // any server may have the page of a public module; see readPage
		switch {
		case !r.private && !isPage && r.isPrivatePlace(req.Context(), req.URL):
			return errPrivateRepository
		case req.URL.Scheme != "https" && web != r.insecureWeb:
			return errInsecureRedirect
		case len(via) >= 10:
			return errors.New("stopped after 10 redirects")
		}
		return nil
	}}
}

// status is the default for Config.Status.
func (d *Direct) status(ctx context.Context, url string) (int, error) {
	r := &request{Direct: d, access: d.publicAccess}
	resp, err := r.get(ctx, r.web, url, logins{})
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}

// getPage returns the go-import tags of an import path.
func (r *request) getPage(ctx context.Context, path string) (page, error) {
	p, err := r.authenticatedPage(ctx, path)
	switch mayBeHidden := p.hasLogin || p.signIn; {
	case mayBeHidden && lacksTags(p, err):
		if tags, hiddenErr := r.findHiddenTags(ctx, path, p); len(tags) > 0 || hiddenErr != nil {
			p.tags, err = tags, hiddenErr
		}
	case err == nil && len(p.tags) == 0:
		err = r.detectFilter(ctx, path)
	}
	if err != nil || len(p.tags) == 0 {
		_, known := r.knownLocation(ctx, r.target.Path)
		r.noteFailure(ctx, known, cmp.Or(err, error(errNoTag)))
	}
	return p, err
}

// lacksTags reports whether the go command would take the result of a request for absence.
func lacksTags(p page, err error) bool {
	if e, ok := errors.AsType[*hostError](err); ok {
		return e.reason.Absent()
	}
	return err == nil && len(p.tags) == 0
}

// authenticatedPage requests a page with the module's credentials, if it has any.
func (r *request) authenticatedPage(ctx context.Context, path string) (p page, err error) {
	// The go command calls helpers only after a denial. But GitLab responds to an anonymous request for a
	// private subgroup by naming the wrong repository.
	err = r.withCredentials(ctx, r.target.Path, func(e credentials.Entry) (err error) {
		p, err = r.requestPage(ctx, path, r.logins(ctx, e, true))
		return err
	})
	return p, err
}

// requestPage reads a page within the limits of the web server. That has other limits and another
// state than the repository's host, because many hosts offer git only over SSH.
func (r *request) requestPage(ctx context.Context, path string, logins logins) (p page, err error) {
	err = r.withHost(ctx, siteOf(path), path, false, func() (err error) {
		p, err = r.readPage(ctx, path, logins)
		return err
	})
	return p, err
}

// getFromSite requests a URL without a scheme from the module's web server, as GOINSECURE allows.
func (r *request) getFromSite(ctx context.Context, url string, logins logins) (*http.Response, error) {
	if !r.isInsecure(r.target.Path) {
		return r.get(ctx, r.web, "https://"+url, logins)
	}
	if resp, err := r.get(ctx, r.insecureWeb, "https://"+url, logins); err == nil {
		return resp, nil
	}
	return r.get(ctx, r.insecureWeb, "http://"+url, logins)
}

// hadLogin reports whether any request in the redirects that have led to resp had a login.
func hadLogin(resp *http.Response) bool {
	return resp != nil && (resp.Request.Header.Get("Authorization") != "" || hadLogin(resp.Request.Response))
}

func (r *request) readPage(ctx context.Context, path string, logins logins) (page, error) {
	resp, err := r.getFromSite(ctx, path+"?go-get=1", logins)
	if err != nil {
		return page{}, pageFailure(err)
	}
	defer resp.Body.Close()
	tags, err := goimport.ParsePage(http.MaxBytesReader(nil, resp.Body, maxPageSize))
	if err != nil {
		return page{}, pageFailure(err)
	}
	_, _ = io.CopyN(io.Discard, resp.Body, 64<<10) // so that the connection can be reused
	hasTag := slices.ContainsFunc(tags, func(tag goimport.Tag) bool { return goimport.HasPathPrefix(path, tag.Prefix) })
	if !r.private && !hasTag && r.isPrivatePlace(ctx, resp.Request.URL) { // the status would show whether a repository exists
		return page{}, errPrivateRepository
	}
	p := page{hasLogin: resp.Request.Header.Get("Authorization") != ""}
	succeededWithoutTags := len(tags) == 0 && resp.StatusCode/100 == 2
	if succeededWithoutTags && r.private && isSignIn(resp) {
		return page{hasLogin: hadLogin(resp), signIn: true}, nil
	}
	if len(tags) == 0 && resp.StatusCode != http.StatusOK { // some static sites put the tags on their error page
		output := fmt.Sprint("the go-import page returned ", resp.StatusCode, " ", http.StatusText(resp.StatusCode))
		failure := responseFailure(resp, output)
		failure.discovery, failure.hasLogin = true, p.hasLogin
		return p, failure
	}
	for _, tag := range tags {
		if goimport.HasPathPrefix(path, tag.Prefix) && len(p.tags) < maxTagsPerPage && len(tag.VCS+tag.URL+tag.Subdir) <= maxTagSize {
			p.tags = append(p.tags, tag)
		}
	}
	return p, nil
}

// pageFailure is like connectionFailure, for a go-import page.
func pageFailure(err error) error {
	err = connectionFailure(err)
	if e, ok := errors.AsType[*hostError](err); ok {
		e.discovery, e.output = true, "cannot read the go-import page: "+e.output
	}
	return err
}

// connectionFailure classifies an error of net/http.
func connectionFailure(err error) error {
	if reason, ok := errors.AsType[refusal](err); ok { // the rest names the address
		return reason
	}
	if wrapper, ok := errors.AsType[*url.Error](err); ok { // it names the path, which the client chooses
		err = wrapper.Err
	}
	e := &hostError{verdict: matchVerdict(err.Error()), output: err.Error()}
	switch {
	case errors.Is(err, errInsecureRedirect):
		e.reason = cacheapi.NotFound
	case errors.Is(err, context.DeadlineExceeded):
		e.verdict = verdict{reason: cacheapi.Slow, unreachable: true, matched: "timed out"}
	case e.reason.Absent():
		e.reason = cacheapi.Broken
	}
	return e
}

// responseFailure classifies a response with an unexpected status.
func responseFailure(resp *http.Response, output string) *hostError {
	e := &hostError{verdict: verdictOfStatus(resp.StatusCode), output: output}
	if req := resp.Request; req.Header.Get("Authorization") == "" {
		e.anonymousAt = req.URL.Scheme + "://" + req.URL.Host
	}
	e.applyRetryAfter(resp.StatusCode, resp.Header.Get("Retry-After"))
	return e
}

func verdictOfStatus(status int) verdict {
	v := verdict{reason: cacheapi.Broken, matched: fmt.Sprint(status, " ", http.StatusText(status))}
	switch status {
	case http.StatusNotFound, http.StatusBadRequest, http.StatusUnavailableForLegalReasons:
		v.reason = cacheapi.NotFound
	case http.StatusGone:
		v.reason = cacheapi.Gone
	case http.StatusUnauthorized, http.StatusForbidden:
		v.reason, v.rejected = cacheapi.Denied, status == http.StatusUnauthorized
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		v.transience = dropped
	}
	if status/10 == 52 { // Cloudflare sends 52x in place of 502 and 504
		v.transience = dropped
	}
	return v
}
