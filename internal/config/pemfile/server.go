package pemfile

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/config/reload"
)

// Server holds the certificate of a TLS server and reloads it when its files change.
type Server struct {
	certFile string
	files    *reload.Files
	current  atomic.Pointer[tls.Certificate]
}

// Open loads a certificate and its key.
func Open(certFile, keyFile string) (*Server, error) {
	s := &Server{certFile: certFile}
	s.files = &reload.Files{
		Names: []string{certFile, keyFile},
		WrapError: func(i int, err error) error {
			if i == 0 {
				return fmt.Errorf("HTTPS certificate: %w", err)
			}
			return fmt.Errorf("key of the HTTPS certificate: %w", err)
		},
		Apply: func(texts [][]byte) error {
			pair, err := Pair(certFile, texts[0], keyFile, texts[1])
			if err == nil {
				s.current.Store(&pair)
			}
			return err
		},
	}
	_, err := s.files.Reload()
	return s, err
}

// Config returns a server configuration that presents the current certificate.
func (s *Server) Config() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return s.current.Load(), nil },
	}
}

// Name returns host if the certificate is valid for it. Otherwise it returns the certificate's
// first non-wildcard name or IP address, or host if the certificate has neither.
func (s *Server) Name(host string) string {
	leaf := s.current.Load().Leaf
	names := slices.Clone(leaf.DNSNames)
	for _, ip := range leaf.IPAddresses {
		names = append(names, ip.String())
	}
	names = slices.DeleteFunc(names, func(name string) bool { return strings.Contains(name, "*") })
	if len(names) == 0 || leaf.VerifyHostname(host) == nil {
		return host
	}
	return names[0]
}

// Validity returns the validity period of the current certificate.
func (s *Server) Validity() (from, to time.Time) {
	leaf := s.current.Load().Leaf
	return leaf.NotBefore, leaf.NotAfter
}

// Failure returns why Run cannot reload the files, or "" if the certificate is current.
func (s *Server) Failure() string { return s.files.Failure() }

// Run reloads the files until ctx is done; see [reload.Files.Watch]. While they are invalid or the
// key does not match the certificate, the previous certificate stays in use.
func (s *Server) Run(ctx context.Context, log *slog.Logger) error {
	s.files.Watch(ctx, "https-certificate", func(changed bool, err error) {
		if changed {
			log.InfoContext(ctx, "HTTPS certificate reloaded", "file", s.certFile, "expires", s.current.Load().Leaf.NotAfter)
		}
		if err != nil {
			log.ErrorContext(ctx, "cannot reload the HTTPS certificate, keeping the previous one", "err", err)
		}
	})
	return nil
}
