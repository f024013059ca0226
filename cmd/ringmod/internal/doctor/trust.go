package doctor

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"strings"
	"time"
)

// unreachable says why a gateway could not be asked.
func (x *exam) unreachable(ctx context.Context, g *gateway, err error) {
	say := func(paste, format string, args ...any) { x.say(g.trouble(), "GOPROXY", paste, format, args...) }
	meanwhile := x.unset("GOPROXY") + "    # until the gateway is reachable"
	if unknown, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		say(x.Shell.Trust()+"    # get the CA certificate from the operators", "the certificate of %s is signed by %q, a CA that this machine does not trust",
			g, unknown.Cert.Issuer.String())
		return
	}
	if other, ok := errors.AsType[x509.HostnameError](err); ok {
		x.otherName(g, other.Certificate)
		return
	}
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		say(x.Shell.Clock()+"    # if the clock is correct, notify the operators", "the certificate of %s is valid from %s to %s, but the local time is %s",
			g, day(invalid.Cert.NotBefore), day(invalid.Cert.NotAfter), day(x.Now()))
		return
	}
	if missing, ok := errors.AsType[*net.DNSError](err); ok {
		say(meanwhile, "cannot resolve %s; check the host name and your VPN connection", missing.Name)
		return
	}
	switch timeout, ok := errors.AsType[net.Error](err); {
	case errors.Is(err, http.ErrSchemeMismatch):
		say(x.instead(g.entry, "http://"+g.url.Host+g.url.Path), "%s uses HTTP, not HTTPS", g)
	case errors.Is(ctx.Err(), context.DeadlineExceeded), ok && timeout.Timeout():
		say(meanwhile, "%s did not respond within %v; check your firewall and VPN connection", g, patience)
	default:
		say(meanwhile, "%s is unreachable: %v", g, err)
	}
}

// otherName tells the names that a certificate is good for.
func (x *exam) otherName(g *gateway, cert *x509.Certificate) {
	names := cert.DNSNames
	for _, ip := range cert.IPAddresses {
		names = append(names, ip.String())
	}
	paste := ""
	if len(names) > 0 && !strings.Contains(names[0], "*") {
		host := names[0]
		if port := g.url.Port(); port != "" {
			host = net.JoinHostPort(host, port)
		}
		paste = x.instead(g.entry, "https://"+host+g.url.Path)
	}
	x.say(g.trouble(), "GOPROXY", paste, "the certificate of %s is valid for %s, not %s", g, strings.Join(names, ", "), g.url.Hostname())
}

func (x *exam) ends(g *gateway, end time.Time) {
	if left := end.Sub(x.Now()); left < endsSoon {
		x.say(Note, "certificate", "", "the certificate of %s expires on %s; notify its operators", g, day(end))
	}
}

func day(t time.Time) string { return t.UTC().Format("2006-01-02 15:04") }

// speaksTLS reports whether HTTPS is spoken where HTTP was refused. It sends nothing.
func (x *exam) speaksTLS(ctx context.Context, g *gateway) bool {
	addr := g.url.Host
	if g.url.Port() == "" {
		addr = net.JoinHostPort(g.url.Hostname(), "80")
	}
	conn, err := x.Dial(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	return tls.Client(conn, &tls.Config{InsecureSkipVerify: true}).HandshakeContext(ctx) == nil //nolint:gosec // only whether there is TLS
}
