package identity

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/work"
)

// DefaultLifetime is the validity period of the certificates that a process issues to itself. Each
// is used for the middle third of that period, so clocks may differ by a third.
const DefaultLifetime = 72 * time.Hour

// Config names a process's credentials: certificate files, a cluster key or both.
type Config struct {
	Cert string // PEM file with this process's certificate, followed by any intermediates
	Key  string // PEM file with its private key
	CA   string // PEM file with the trusted CAs

	// KeyFile is a cluster key. The files above are used only while it has an external generation.
	KeyFile string
	// RetiredFile, if set, records across restarts which generations of the key have been retired.
	RetiredFile string
	// DefaultID supplies the ID for self-issued certificates if Self has none. It is not called if
	// the process starts with Cert, whose ID it then keeps.
	DefaultID func() (string, error)
	// Lifetime replaces DefaultLifetime if it is not 0.
	Lifetime time.Duration

	// Self is the identity that the certificate must have. Empty fields match anything.
	Self     Identity
	OnReload func()       // optional; called by Run after it has loaded changed files
	Logger   *slog.Logger // optional
}

// Credentials holds a process's certificates and provides mTLS with them. Its methods are safe for
// concurrent use and may be called on a nil receiver.
type Credentials struct {
	cfg   Config
	log   *slog.Logger
	files *reload.Files

	automatic bool // the key is an automatic one, and files is empty

	mu      sync.Mutex // serializes writes to current
	current atomic.Pointer[material]

	conns      connections
	rejections rejections
	rejectLog  work.LogLimiter // limits log lines about failed handshakes
	warned     string          // last expiry warning logged, to avoid repeating it; used only by Run
}

// Open loads and validates the files. Its errors name the file at fault.
func Open(cfg Config) (*Credentials, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Lifetime = cmp.Or(cfg.Lifetime, DefaultLifetime)
	c := &Credentials{cfg: cfg, log: cfg.Logger}
	c.files = &reload.Files{Apply: c.use, WrapError: func(i int, err error) error {
		if i == 0 && cfg.KeyFile != "" {
			return fmt.Errorf("cluster key: %w", err)
		}
		return fmt.Errorf("mTLS certificates: %w", err)
	}}
	if cfg.Cert != "" || cfg.KeyFile == "" {
		c.files.Names = []string{cfg.Cert, cfg.Key, cfg.CA}
	}
	if cfg.KeyFile != "" {
		c.files.Check = func() error { return clusterkey.CheckMode(cfg.KeyFile) }
		c.files.Optional = len(c.files.Names) // the files can be deleted once the key no longer needs them
		c.files.Names = append([]string{cfg.KeyFile}, c.files.Names...)
	}
	return c, c.Reload()
}

// Self returns the identity in this process's certificate.
func (c *Credentials) Self() Identity {
	if c == nil {
		return Identity{}
	}
	return c.current.Load().self
}

// ClusterKey returns the cluster key that is loaded. It returns nil for certificate files and automatic keys.
func (c *Credentials) ClusterKey() *clusterkey.Key {
	if c == nil || c.automatic {
		return nil
	}
	return c.current.Load().key
}

// Run keeps the credentials and their connections up to date until ctx is done. Every 5 s, it
// reloads the files, renews a self-issued certificate that is due and checks the open connections.
func (c *Credentials) Run(ctx context.Context) error {
	if c == nil {
		<-ctx.Done()
		return nil
	}
	c.warnExpiry(ctx)
	c.files.Watch(ctx, "member-certificate", func(changed bool, err error) {
		if err != nil {
			c.log.ErrorContext(ctx, "failed to reload certificates, keeping the previous ones", "err", err)
		}
		if changed {
			c.reloaded(ctx)
		}
		c.warnExpiry(ctx)
		c.conns.check(ctx, c.fresh(), c.log)
	})
	return nil
}

func (c *Credentials) reloaded(ctx context.Context) {
	if c.cfg.OnReload != nil {
		c.cfg.OnReload()
	}
	if m := c.current.Load(); m.key != nil {
		c.log.InfoContext(ctx, "cluster key reloaded", "file", c.cfg.KeyFile, "key", m.key.String())
	} else {
		c.log.InfoContext(ctx, "certificates reloaded", "file", c.cfg.Cert, "identity", m.self.URI(), "expires", m.cert.Leaf.NotAfter)
	}
}

// Reload rereads the files immediately. On error, the previous certificates stay in use.
func (c *Credentials) Reload() error {
	if c == nil {
		return nil
	}
	_, err := c.files.Reload()
	return err
}

// use applies the contents of c.files.
func (c *Credentials) use(contents [][]byte) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var m *material
	if c.cfg.KeyFile == "" {
		m, err = c.cfg.loadCertificate(contents, &trust{})
	} else {
		m, err = c.cfg.loadKey(contents[0], contents[1:], c.current.Load())
	}
	if err == nil {
		c.current.Store(m)
		c.cfg.recordRetired(m.key)
	}
	return err
}

// fresh returns the current material, after renewing a self-issued certificate that is due. Each
// handshake calls it, so that none fails after the clock has been set or the machine has slept.
func (c *Credentials) fresh() *material {
	if m := c.current.Load(); !m.needsRenewal() {
		return m
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	m := *c.current.Load()
	if m.needsRenewal() {
		if err := m.issue(c.cfg.Lifetime); err != nil {
			c.log.Error("failed to renew the certificate", "err", err)
		} else {
			c.current.Store(&m)
		}
	}
	return c.current.Load()
}
