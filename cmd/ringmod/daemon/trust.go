package daemon

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/version"
)

// upstreamTLSConfig trusts the system's CAs and those in SSL_CERT_FILE. Go reads that variable too,
// but it silently ignores both a missing file and certificates that an editor has re-encoded.
func upstreamTLSConfig(log *slog.Logger) (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12}
	name := os.Getenv("SSL_CERT_FILE")
	if name == "" {
		return cfg, nil
	}
	data, err := textfile.PEM.ReadFile(name)
	if err != nil {
		return nil, settings.Usagef("cannot read the CA certificates in SSL_CERT_FILE: %w", err)
	}
	if cfg.RootCAs, err = x509.SystemCertPool(); err != nil {
		cfg.RootCAs = x509.NewCertPool()
	}
	certs, err := pemfile.Certificates(name, data)
	for _, cert := range certs {
		cfg.RootCAs.AddCert(cert)
	}
	if err != nil && !cfg.RootCAs.AppendCertsFromPEM(data) { // fall back to the standard parser, which skips invalid certificates
		log.Warn("SSL_CERT_FILE contains no usable CA certificate", "path", name, "err", err)
	}
	return cfg, nil
}

type roundTripFunc func(*http.Request) (*http.Response, error)

// RoundTrip implements http.RoundTripper.
func (f roundTripFunc) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

// occasionalTransport returns a transport for rare requests, with the CAs, proxy and User-Agent of
// upstream requests. It loads the CAs on first use.
func (b *base) occasionalTransport() http.RoundTripper {
	open := sync.OnceValues(func() (*http.Transport, error) {
		tlsConfig, err := upstreamTLSConfig(b.log)
		return &http.Transport{
			Proxy:                 http.ProxyFromEnvironment,
			TLSClientConfig:       tlsConfig,
			DisableKeepAlives:     true,
			DialContext:           (&net.Dialer{Timeout: 10 * time.Second}).DialContext,
			TLSHandshakeTimeout:   10 * time.Second,
			ResponseHeaderTimeout: 30 * time.Second,
		}, err
	})
	return roundTripFunc(func(req *http.Request) (*http.Response, error) {
		transport, err := open()
		if err != nil {
			return nil, err
		}
		req = req.Clone(req.Context())
		req.Header.Set("User-Agent", upstream.UserAgent(version.String(), b.Contact))
		return transport.RoundTrip(req)
	})
}
