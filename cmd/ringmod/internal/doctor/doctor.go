// Package doctor checks a client machine's go command settings and the gateways in GOPROXY, and
// suggests fixes. It does not contact known public proxies or change any setting.
package doctor

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/httpclient"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/shell"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/config/netrc"
)

// Machine describes the client machine to diagnose.
type Machine struct {
	GoEnv        map[string]string // output of 'go env'
	DefaultProxy string            // the go command's default GOPROXY
	Getenv       func(string) string
	Netrc        string // path of the netrc file, which need not exist
	Dial         func(ctx context.Context, network, addr string) (net.Conn, error)
	Now          func() time.Time
	Roots        *x509.CertPool // trusted CAs; if nil, the system's
	Shell        shell.Shell
}

// LocalMachine describes this machine, using the go command in PATH.
func LocalMachine(ctx context.Context) (*Machine, error) {
	m := &Machine{Getenv: os.Getenv, Netrc: netrc.Path(), Dial: (&net.Dialer{Timeout: probeTimeout}).DialContext, Now: time.Now, Shell: shell.Default()}
	var err error
	if m.GoEnv, err = goenv.Read(ctx, goenv.Options{}); err == nil {
		m.DefaultProxy, err = goenv.DefaultProxy(ctx)
	}
	if _, missing := errors.AsType[*exec.Error](err); missing {
		return nil, fmt.Errorf("cannot run 'go env': %w; install Go, or add its bin directory to PATH", err)
	}
	if err != nil {
		return nil, fmt.Errorf("'go env' failed: %w", err)
	}
	return m, nil
}

// Verdict is the severity of a finding.
type Verdict string

// The verdicts, from best to worst.
const (
	OK   Verdict = "ok"
	Note Verdict = "note" // builds work, but the setup could be improved
	Fail Verdict = "FAIL" // a build that needs a module would fail
)

// Finding is the result of one check.
type Finding struct {
	Verdict Verdict
	Subject string // the setting or topic that was checked
	Text    string
	Fix     string // shell command that fixes the problem; may be empty
}

type checker struct {
	*Machine

	http     *httpclient.Client
	gateways []*gateway
	findings []Finding

	createsNetrc bool // a fix writes to the netrc file, so no other may abandon it
}

func (c *checker) report(v Verdict, subject, fix, format string, args ...any) {
	c.findings = append(c.findings, Finding{v, subject, fmt.Sprintf(format, args...), fix})
}

// Examine runs all checks. If module (PATH or PATH@VERSION) is set, it also tests downloading it.
func Examine(ctx context.Context, m *Machine, module string) []Finding {
	c := &checker{Machine: m}
	c.http = c.newClient()
	c.checkProxies(ctx)
	c.checkPrivate(module)
	c.checkOverrides()
	c.checkSumdb()
	c.checkTree(ctx)
	c.checkGoFlags()
	c.checkRules(ctx)
	c.checkNetrc()
	c.reportTokens()
	if module != "" {
		c.checkModule(ctx, module)
	}
	return c.findings
}

// Warn examines this machine, and writes a warning for each problem that would fail a build.
func Warn(ctx context.Context, out io.Writer) {
	m, err := LocalMachine(ctx)
	if err != nil {
		fmt.Fprintf(out, "warning: the settings were not checked: %v\n", err)
		return
	}
	for _, f := range Examine(ctx, m, "") {
		if f.Verdict == Fail {
			fmt.Fprintf(out, "warning: %s: %s; to fix or examine that, run:\n\n  %s\n\n", f.Subject, f.Text, cmp.Or(f.Fix, "ringmod doctor"))
		}
	}
}

// Print writes the findings with their fixes, and reports whether a build would fail.
func Print(out io.Writer, findings []Finding) (failing bool) {
	for _, f := range findings {
		fmt.Fprintf(out, "%-4s  %s: %s\n", f.Verdict, f.Subject, f.Text)
		if f.Fix != "" {
			fmt.Fprintf(out, "          %s\n", f.Fix)
		}
		failing = failing || f.Verdict == Fail
	}
	return failing
}

// setCommand returns the shell command that changes a Go setting. The command changes the
// environment variable if one is set, because that overrides 'go env -w'.
func (m *Machine) setCommand(name, value string) string {
	if m.Getenv(name) != "" {
		return m.Shell.Export(name + "=" + value)
	}
	return m.Shell.GoEnv(name + "=" + value)
}

func (m *Machine) unsetCommand(name string) string {
	if m.Getenv(name) != "" {
		return m.Shell.Unset(name)
	}
	return "go env -u " + name
}
