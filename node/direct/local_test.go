package direct_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/node/direct"
)

func TestProblemOfThisNodeIsMarkedForFailover(t *testing.T) {
	t.Parallel()
	const https, ssh = inClone + "fatal: unable to access 'https://x/': ", "\nfatal: Could not read from remote repository."
	for _, tt := range []struct {
		output       string
		local, route bool
	}{
		{https + "server certificate verification failed. CAfile: none CRLfile: none", true, true},
		{https + "SSL certificate problem: certificate is not yet valid", true, true},
		{https + "server verification failed: certificate has expired", true, true},
		{https + "SSL: no alternative certificate subject name matches target host name 'x'", true, true},
		{https + "Problem with the SSL CA cert (path? access rights?)", true, true},
		{https + "CONNECT tunnel failed, response 403", true, true},
		{"x509: certificate has expired or is not yet valid: current time 2027-01-04T10:00:00Z is before 2027-01-04T12:00:00Z", true, true},
		{"x509: certificate is valid for portal.example.com, not git.example.com", true, true},
		{inClone + "Host key verification failed." + ssh, true, false},
		{inClone + "WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED!" + ssh, true, false},
		{inClone + "error: cannot run ssh: No such file or directory", true, false},
		{inClone + "fatal: write error: No space left on device", true, false},
		{`exec: "hg": executable file not found in $PATH`, true, false},
		{inClone + "remote: x509: certificate has expired or is not yet valid", false, false},
		{inClone + "git@x: Permission denied (publickey)." + ssh, false, false},
	} {
		_, err := fetch(t, failingDirect(t, tt.output, func(*direct.Config) {}), team+"/@v/v1.0.0.mod")
		if errors.Is(err, egress.ErrLocal) != tt.local || errors.Is(err, egress.ErrUnreachable) != tt.route {
			t.Errorf("%q: got %v with the cause %v", tt.output, err, cacheapi.Details(err).Err)
		}
	}
}

// The distrusted server may be one to which only some pages redirect, so the host gets no backoff.
func TestUntrustedCertificateFailsTheRouteAndKeepsItsAdvice(t *testing.T) {
	t.Parallel()
	h := newHost(t, func(cfg *direct.Config) {
		cfg.CAFile = ""
		cfg.Env = slices.DeleteFunc(cfg.Env, func(v string) bool { return strings.Contains(v, "SSL_") })
	})
	for _, path := range []string{team, team + ".git"} { // with and without the go-import page
		for i := range 4 {
			_, err := fetch(t, h.direct, fmt.Sprintf("%s/m%d/@v/list", path, i))
			if !errors.Is(err, egress.ErrUnreachable) || !strings.Contains(err.Error(), "SSL_CERT_FILE") {
				t.Errorf("%s: got %v", path, err)
			}
		}
	}
}

func TestMissingGitIsMarkedForFailover(t *testing.T) {
	h := newHost(t)
	t.Setenv("PATH", os.DevNull)
	if _, err := fetch(t, h.direct, team+"/@v/list"); !errors.Is(err, egress.ErrLocal) {
		t.Errorf("got %v", err)
	}
}
