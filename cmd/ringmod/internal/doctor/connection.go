package doctor

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/config/goenv"
)

func (c *checker) reportUnreachable(ctx context.Context, g *gateway, err error) {
	report := func(fix, format string, args ...any) { c.report(g.probeVerdict(), "GOPROXY", fix, format, args...) }
	if unknown, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		report(c.Shell.TrustCA()+"    # get the CA certificate from the operators", "the certificate of %s is signed by %q, a CA that this machine does not trust",
			g, unknown.Cert.Issuer.String())
		return
	}
	if hostErr, ok := errors.AsType[x509.HostnameError](err); ok {
		c.reportHostnameMismatch(g, hostErr.Certificate)
		return
	}
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		report(c.Shell.ShowClock()+"    # if the clock is correct, notify the operators", "the certificate of %s is valid from %s to %s, but the local time is %s",
			g, formatTime(invalid.Cert.NotBefore), formatTime(invalid.Cert.NotAfter), formatTime(c.Now()))
		return
	}
	if dnsErr, ok := errors.AsType[*net.DNSError](err); ok {
		g.isDown = true
		report("", "cannot resolve %s; check the host name and your VPN connection", dnsErr.Name)
		return
	}
	switch timeout, ok := errors.AsType[net.Error](err); {
	case errors.Is(err, http.ErrSchemeMismatch):
		report(c.replaceEntryCommand(g.entry, "http://"+g.url.Host+g.url.Path), "%s uses HTTP, not HTTPS", g)
	case errors.Is(ctx.Err(), context.DeadlineExceeded), ok && timeout.Timeout():
		g.isDown = true
		report("", "%s did not respond within %v; check your firewall and VPN connection", g, probeTimeout)
	default:
		g.isDown = true
		report("", "%s is unreachable: %v", g, err)
	}
}

// suggestSwitch offers the settings for working without a gateway, if none responds. They keep the user's private
// names from the public proxy. Without any patterns, doctor cannot tell which those are.
func (c *checker) suggestSwitch() {
	if len(c.gateways) == 0 || slices.ContainsFunc(c.gateways, func(g *gateway) bool { return !g.isDown }) {
		return
	}
	if slices.ContainsFunc(c.findings, func(f Finding) bool { return f.Fix != "" }) { // the cause may be on this machine
		return
	}
	text := "no gateway responds; until one does, this makes this shell bypass them, with their rules and purges"
	private := string(goenv.Settings(c.GoEnv).Private())
	if private == "" {
		private, text = "none", text+"; if you use private modules, first replace each none with their patterns"
	}
	fix := c.Shell.Export("GOPRIVATE="+private, "GONOPROXY="+private, "GONOSUMDB="+private, "GOAUTH=netrc", "GOPROXY="+c.DefaultProxy)
	c.report(Note, "outage", fix, "%s", text)
}

func (c *checker) reportHostnameMismatch(g *gateway, cert *x509.Certificate) {
	names := cert.DNSNames
	for _, ip := range cert.IPAddresses {
		names = append(names, ip.String())
	}
	fix := ""
	if len(names) > 0 && !strings.Contains(names[0], "*") {
		host := names[0]
		if port := g.url.Port(); port != "" {
			host = net.JoinHostPort(host, port)
		}
		fix = c.replaceEntryCommand(g.entry, "https://"+host+g.url.Path)
	}
	c.report(g.probeVerdict(), "GOPROXY", fix, "the certificate of %s is valid for %s, not %s", g, strings.Join(names, ", "), g.url.Hostname())
}

func (c *checker) checkExpiry(g *gateway, expiry time.Time) {
	if left := expiry.Sub(c.Now()); left < certExpiryWarning {
		c.report(Note, "certificate", "", "the certificate of %s expires on %s; notify its operators", g, formatTime(expiry))
	}
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04") }

// usesTLS reports whether g's port completes a TLS handshake. It sends no request or credentials.
func (c *checker) usesTLS(ctx context.Context, g *gateway) bool {
	addr := g.url.Host
	if g.url.Port() == "" {
		addr = net.JoinHostPort(g.url.Hostname(), "80")
	}
	conn, err := c.Dial(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	return tls.Client(conn, &tls.Config{InsecureSkipVerify: true}).HandshakeContext(ctx) == nil
}
