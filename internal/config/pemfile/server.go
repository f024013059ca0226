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

// Server is the certificate of a TLS server, read again when its files change.
type Server struct {
	certFile string
	files    *reload.Files
	current  atomic.Pointer[tls.Certificate]
}

// Open reads the two files.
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

// Config returns the settings of a server that shows the certificate.
func (s *Server) Config() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return s.current.Load(), nil },
	}
}

// Name returns host where the certificate is good for it, else the first name that it is good
// for.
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

// Valid returns from when to when the certificate counts that is in use.
func (s *Server) Validity() (from, to time.Time) {
	leaf := s.current.Load().Leaf
	return leaf.NotBefore, leaf.NotAfter
}

// Run reads the files again every 5 s until ctx is done. What is new is used for new
// connections. While the files are unusable or do not match, what they held before
// stays in use; the log says so when that is found twice, since they are replaced one
// after the other.
func (s *Server) Run(ctx context.Context, log *slog.Logger) error {
	s.files.Watch(ctx, func(changed bool, err error) {
		if changed {
			log.InfoContext(ctx, "HTTPS certificate reloaded", "file", s.certFile, "expires", s.current.Load().Leaf.NotAfter)
		}
		if err != nil {
			log.ErrorContext(ctx, "cannot reload the HTTPS certificate, keeping the previous one", "err", err)
		}
	})
	return nil
}
