// Package proxyclient downloads module files from the proxies in GOPROXY.
//
// It selects proxies and credentials by the go command's rules. Unlike the go command, it retries
// failed requests and resumes interrupted transfers.
package proxyclient

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/httpclient"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/target"
)

// ErrNoProxy means that the go command would not download a module from a proxy, because GONOPROXY
// matches it or the list has reached "direct" or "off".
var ErrNoProxy = errors.New("no proxy serves it")

// Config configures a Client. The fields in capitals are the go command's settings.
type Config struct {
	GOPROXY, GONOPROXY, GOAUTH string

	Netrc     string // path of the netrc file, which need not exist
	Dir       string // the go command's working directory
	UserAgent string
	Transport http.RoundTripper // nil selects one that honors HTTPS_PROXY
	Received  func(bytes int)   // optional; reports progress
}

// Client downloads module files. Its methods may be called concurrently.
type Client struct {
	cfg     Config
	proxies []*proxy
	http    *httpclient.Client
}

// proxy is an entry of GOPROXY.
type proxy struct {
	url     *url.URL // nil for "direct", "off" and entries that the go command rejects
	onError bool     // followed by "|": any error falls through to the next entry
	// failures counts the files that have exhausted their retries since the last response.
	failures atomic.Int64
}

// New returns a Client. It runs GOAUTH commands only when it first needs credentials.
func New(cfg Config) *Client {
	if cfg.Received == nil {
		cfg.Received = func(int) {}
	}
	client := httpclient.New(httpclient.Config{GOAUTH: cfg.GOAUTH, Netrc: cfg.Netrc, Dir: cfg.Dir, Transport: cfg.Transport, LikeGo: true})
	return &Client{cfg: cfg, proxies: parseList(cfg.GOPROXY), http: client}
}

// Close closes idle connections.
func (c *Client) Close() { c.http.Close() }

// parseList parses GOPROXY. The go command reports invalid entries, so they only end the list here.
func parseList(list string) (proxies []*proxy) {
	for _, e := range goenv.Split(list) {
		proxies = append(proxies, &proxy{url: parseURL(goenv.WithScheme(e.Text)), onError: e.Sep == "|"})
	}
	return proxies
}

// parseURL returns nil if the go command would not use the URL. It refuses to send a password without TLS.
func parseURL(text string) *url.URL {
	if u, err := url.Parse(text); err == nil && (u.Scheme == "https" || u.User == nil && (u.Scheme == "http" || u.Scheme == "file")) {
		return u
	}
	return nil
}

// Serves reports whether the go command would request the module from a proxy first.
func (c *Client) Serves(path string) bool {
	return len(c.proxies) > 0 && c.proxies[0].url != nil && !module.MatchPrefixPatterns(c.cfg.GONOPROXY, path)
}

// File receives a download. *os.File implements it.
type File interface {
	io.WriterAt
	Truncate(size int64) error
}

// Download writes the file t, of at most limit bytes, to f.
func (c *Client) Download(ctx context.Context, t target.Target, f File, limit int64) error {
	if !c.Serves(t.Path) {
		return ErrNoProxy
	}
	var err error
	for _, p := range c.proxies {
		if p.url == nil {
			return ErrNoProxy
		}
		err = c.fetch(ctx, p, t.String(), f, limit)
		if err == nil || ctx.Err() != nil || !p.onError && !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	return err
}

// fetch writes the named file of one proxy to f.
func (c *Client) fetch(ctx context.Context, p *proxy, name string, f File, limit int64) (err error) {
	d := &transfer{client: c, file: f, limit: limit}
	if p.url.Scheme == "file" {
		err = d.copyFile(filepath.Join(sysfile.FromURL(p.url.Path), name))
	} else {
		err = d.run(ctx, p, name)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", p.url.Host+p.url.Path, err)
	}
	return nil
}

// Get returns the content of the small file t, of at most limit bytes.
func (c *Client) Get(ctx context.Context, t target.Target, limit int64) ([]byte, error) {
	var b buffer
	err := c.Download(ctx, t, &b, limit)
	return b.data, err
}

// buffer is a File in memory that is written sequentially.
type buffer struct{ data []byte }

func (b *buffer) WriteAt(p []byte, offset int64) (int, error) {
	b.data = append(b.data[:offset], p...)
	return len(p), nil
}

func (b *buffer) Truncate(size int64) error {
	b.data = b.data[:size]
	return nil
}

func (d *transfer) copyFile(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read
	if err := d.file.Truncate(0); err != nil {
		return err
	}
	return d.receive(f, func() {})
}
