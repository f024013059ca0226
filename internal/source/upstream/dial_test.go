package upstream_test

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/source/redial"
	"github.com/ringmod/ringmod/internal/source/redial/redialtest"
	"github.com/ringmod/ringmod/internal/source/upstream"
)

func TestRequestIsRepeatedOnANewConnectionOnlyIfItsOwnIsDead(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		scheme          string
		http2           bool
		detection, want time.Duration
	}{
		"HTTP":                    {"http", false, redial.Timeout, redial.Timeout},
		"HTTPS":                   {"https", false, redial.Timeout, redial.Timeout},
		"HTTP/2":                  {"https", true, redial.Timeout, redial.Timeout},
		"HTTP/2, unanswered ping": {"https", true, time.Hour, 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var delay, requests atomic.Int64
				mirror := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					requests.Add(1)
					time.Sleep(time.Duration(delay.Load()))
					_, _ = io.WriteString(w, "module example.com/a\n")
				})
				l := redialtest.NewListener(tt.detection)
				server := &httptest.Server{Listener: l, Config: &http.Server{Handler: mirror}, EnableHTTP2: tt.http2}
				if tt.scheme == "https" {
					server.StartTLS()
				} else {
					server.Start()
				}
				defer server.Config.Close()
				c := client(t, upstream.Config{
					List: tt.scheme + "://mirror.test", Dial: l.Dial, TLS: &tls.Config{InsecureSkipVerify: true},
					Proxy:    func(*http.Request) (*url.URL, error) { return nil, nil },
					Timeouts: upstream.Timeouts{Header: 70 * time.Second},
				})
				get := func() {
					if _, err := read(t, c, mod); err != nil {
						t.Error(err)
					}
				}
				get()

				delay.Store(int64(time.Minute))
				var slow sync.WaitGroup
				for range 6 { // these also fill the pool
					slow.Go(get)
				}
				slow.Wait()
				if n := requests.Load(); n != 7 {
					t.Errorf("got %d requests, want 7: slow ones must not be repeated", n)
				}

				synctest.Wait()
				delay.Store(0)
				l.Move()
				start := time.Now()
				get()
				get()
				if got := time.Since(start); got != tt.want {
					t.Errorf("two requests after the move took %v, want %v", got, tt.want)
				}
			})
		})
	}
}
