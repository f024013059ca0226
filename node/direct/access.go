package direct

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/modules/privacy"
)

// access is what the requests for one kind of name may use. Private names get the node's logins and reach any
// address. Public names get neither, because anyone can publish a go-import tag that names any repository.
type access struct {
	private          bool
	home             string    // HOME for commands
	env              []string  // the part of Config.Env that commands get, and further variables
	netrc            string    // optional
	web, insecureWeb transport // the second is for GOINSECURE
}

// transport is implemented by *http.Transport.
type transport interface {
	http.RoundTripper
	CloseIdleConnections()
}

func (d *Direct) newPrivateAccess() *access {
	a := &access{private: true, home: filepath.Join(d.cfg.Dir, "home"), env: slices.Clone(d.cfg.Env), netrc: d.cfg.Netrc}
	if a.netrc != "" {
		a.env = append(a.env, "NETRC="+a.netrc)
	}
	a.web, a.insecureWeb = d.newTransport(false), d.newTransport(true)
	return a
}

// givesLogin matches the variables through which a command can get a login.
var givesLogin = regexp.MustCompile(`^(SSH_\w+|GIT_SSH\w*|GIT_SSL_(CERT|KEY)\w*|GIT_CONFIG\w*|HGRCPATH)=`)

// EnvironHasLogin reports whether [Environ] has a variable that only private names get.
func EnvironHasLogin() bool {
	return slices.ContainsFunc(Environ(), func(variable string) bool {
		return givesLogin.MatchString(variable) && !strings.HasSuffix(variable, "=")
	})
}

func (d *Direct) newPublicAccess() *access {
	a := &access{home: filepath.Join(d.cfg.Dir, "public-home")}
	a.env = append(slices.DeleteFunc(slices.Clone(d.cfg.Env), givesLogin.MatchString),
		"NETRC="+os.DevNull, "HGRCPATH="+filepath.Join(a.home, ".hgrc"), "KRB5CCNAME=MEMORY:none",
		// Ssh finds the user's keys whatever HOME is.
		"GIT_SSH_COMMAND=false", "SVN_SSH=false", "BZR_SSH=false", "BRZ_SSH=false",
	)
	a.web, a.insecureWeb = d.guard.protect(d.newTransport(false)), d.guard.protect(d.newTransport(true))
	return a
}

// accessFor is the only place that decides whether a module is public.
func (d *Direct) accessFor(path string) *access {
	if privacy.Patterns(d.cfg.Private).Match(path) {
		return d.privateAccess
	}
	return d.publicAccess
}

// operatorConfig returns the part of the operator's git configuration that applies to the requested module.
func (r *request) operatorConfig(ctx context.Context) (string, error) {
	if r.private {
		return string(r.cfg.Credentials.GitConfig(ctx)), nil
	}
	config, err := r.publicGitConfig(ctx)
	return config.settings, err
}
