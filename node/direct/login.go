package direct

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/sys/command"
	"github.com/ringmod/ringmod/node/credentials"
)

const helperTimeout = 10 * time.Second

// withCredentials calls send with the module's --credentials entry, which then has the login for a repository
// (HOST/PATH). It calls send again while a refused token may be too new, and once after replacing a rejected one.
func (r *request) withCredentials(ctx context.Context, repository string, send func(credentials.Entry) error) error {
	for renewed := false; ; {
		e, err := r.cfg.Credentials.Authorize(ctx, &http.Client{Transport: r.web}, r.entry, repository)
		if err != nil {
			return err
		}
		sent := time.Now()
		err = send(e)
		failure, ok := errors.AsType[*hostError](err)
		if !ok {
			return err
		}
		r.recognizeRejection(failure)
		if refused := failure.rejected || failure.ambiguous || failure.reason == cacheapi.Denied; !refused {
			return err
		}
		switch isNew, retry := r.cfg.Credentials.AwaitNewToken(ctx, e, sent); {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case retry:
		case !isNew && failure.rejected && !renewed && r.cfg.Credentials.Expire(e):
			renewed = true
		default:
			return err
		}
	}
}

// logins are the logins that a request may send over HTTPS.
type logins struct {
	machines netrc.Machines
	exact    bool // a name without a port stands for port 443, instead of any port
}

// logins returns the login of the entry e or, if it has none, those of the netrc file and optionally of git's credential helpers.
// A public name gets none.
func (r *request) logins(ctx context.Context, e credentials.Entry, useHelpers bool) logins {
	if !r.private {
		return logins{}
	}
	if e.Password != "" {
		return logins{exact: true, machines: sliceutil.Map(e.Hosts, func(host string) netrc.Machine {
			return netrc.Machine{Name: host, Login: e.Login, Password: e.Password}
		})}
	}
	data, _ := textfile.Netrc.ReadFile(r.netrc) // the file may be missing
	l := logins{machines: netrc.Parse(data)}
	if useHelpers && !e.HasSecret() && r.hasHelpers(ctx) && !l.covers(r.target.Path) {
		if m, ok := r.credentialFill(ctx); ok {
			l.machines = append(l.machines, m)
		}
	}
	return l
}

// covers reports whether there is a login for the host of a module path.
func (l logins) covers(path string) bool {
	site, _, _ := strings.Cut(path, "/")
	_, ok := l.find(&url.URL{Scheme: "https", Host: site})
	return ok
}

func (l logins) find(u *url.URL) (netrc.Machine, bool) {
	if u.Scheme != "https" {
		return netrc.Machine{}, false
	}
	host := strings.TrimSuffix(u.Host, ":443")
	for prefix := range prefixes(host + u.Path) { // the go command accepts a path in a machine's name
		for _, m := range l.machines {
			if strings.EqualFold(strings.TrimSuffix(m.Name, ":443"), prefix) {
				return m, true
			}
		}
	}
	if l.exact {
		return netrc.Machine{}, false
	}
	return l.machines.For(u)
}

// authorize gives req the login for its URL, or none.
func (l logins) authorize(req *http.Request) {
	req.Header.Del("Authorization")
	if m, ok := l.find(req.URL); ok {
		req.SetBasicAuth(m.Login, m.Password)
	}
}

var mayNameHelper = regexp.MustCompile(`(?i)\[\s*(credential|include)`)

// hasHelpers reports whether the operator's git configuration may have a credential helper for the requested module.
func (r *request) hasHelpers(ctx context.Context) bool {
	return r.private && mayNameHelper.Match(r.cfg.Credentials.GitConfig(ctx))
}

// credentialFill gets the login for the module's host from git's credential helpers.
func (r *request) credentialFill(ctx context.Context) (m netrc.Machine, ok bool) {
	v, err := r.startVisit(ctx, credentials.Entry{}, "", logins{})
	if err != nil {
		return m, false
	}
	defer r.endVisit(ctx, v)
	host, path, _ := strings.Cut(r.target.Path, "/")
	var out strings.Builder
	err = r.run(ctx, command.Command{
		Program: "git", Args: []string{"credential", "fill"}, Env: slices.Concat(v.helperEnv, r.environ(r.access), v.env),
		Stdin:  strings.NewReader("protocol=https\nhost=" + host + "\npath=" + path + "\n\n"),
		Stdout: &out, MaxOutput: 64 << 10, MaxSilence: helperTimeout,
	})
	m.Name = host
	for line := range strings.Lines(out.String()) {
		switch key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "="); key {
		case "username":
			m.Login = value
		case "password":
			m.Password = value
		}
	}
	return m, err == nil && m.Login != "" && m.Password != ""
}
