// Package doctor diagnoses a client machine's proxy setup. It checks the settings of the go
// command and the gateways in GOPROXY, and suggests commands that fix the problems it finds.
//
// It contacts no other hosts, such as repositories or public proxies, and changes nothing.
package doctor

import (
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
	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/goenv"
)

// Machine is what a developer's machine says of itself.
type Machine struct {
	GoEnv        map[string]string // what 'go env' says
	DefaultProxy string            // GOPROXY of a go command that has no settings
	Getenv       func(string) string
	Netrc        string // path; it may be missing
	Dial         func(ctx context.Context, network, addr string) (net.Conn, error)
	Now          func() time.Time
	Roots        *x509.CertPool // nil: those of the system
	Shell        shell.Shell
}

// This returns the machine that the program runs on, by the go command in PATH.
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

// Verdict is what a finding means for a build.
type Verdict string

// The verdicts.
const (
	OK   Verdict = "ok"
	Note Verdict = "note" // builds work, but not as they could
	Fail Verdict = "FAIL" // a build that needs a module would fail
)

// Finding is one thing that was looked at.
type Finding struct {
	Verdict Verdict
	Subject string // a setting, or what else it is about
	Text    string
	Fix     string // a command that mends it; "" where none does
}

// exam is an examination under way.
type checker struct {
	*Machine

	http     *httpclient.Client
	gateways []*gateway
	findings []Finding
}

func (c *checker) report(v Verdict, subject, fix, format string, args ...any) {
	c.findings = append(c.findings, Finding{v, subject, fmt.Sprintf(format, args...), fix})
}

// Examine looks at everything, and whether a module can be had, if one is named (PATH or
// PATH@VERSION).
func Examine(ctx context.Context, m *Machine, module string) []Finding {
	c := &checker{Machine: m}
	c.http = c.newClient()
	c.checkProxies(ctx)
	c.checkPrivate()
	c.checkSumdb()
	c.checkGoFlags()
	c.checkRules(ctx)
	c.checkNetrc()
	if module != "" {
		c.checkModule(ctx, module)
	}
	return c.findings
}

// Print writes a line for each finding, and below it what to paste. It returns whether a
// build would fail.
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

// set returns the command that gives the go command a setting. A variable of the shell hides
// what 'go env -w' writes.
func (m *Machine) setCommand(name, value string) string {
	if m.Getenv(name) != "" {
		return m.Shell.Export(name + "=" + value)
	}
	return m.Shell.GoEnv(name + "=" + value)
}

// unset returns the command that gives a setting its default.
func (m *Machine) unsetCommand(name string) string {
	if m.Getenv(name) != "" {
		return m.Shell.Unset(name)
	}
	return "go env -u " + name
}
