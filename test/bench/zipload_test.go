package main

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"time"
)

func TestZipLoadAcceptsOnlyCompleteResponsesOfTheExpectedSize(t *testing.T) {
	t.Parallel()
	const size = 100_000
	plain := serveBodies(t, size)
	cert, key := filepath.Join(t.TempDir(), "cert"), filepath.Join(t.TempDir(), "key")
	config, err := writeCertificate(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	secure := httptest.NewUnstartedServer(plain.Config.Handler)
	secure.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	secure.StartTLS()
	defer secure.Close()
	for server, config := range map[*httptest.Server]*tls.Config{plain: nil, secure: config} {
		for _, tt := range []struct {
			path string
			size int64
			ok   bool
		}{{"/plain", size, true}, {"/plain", size + 1, false}, {"/cut", size, false}, {"/missing", size, false}} {
			l := zipLoad{paths: []string{"/plain", tt.path}, sizes: []int64{size, tt.size}, bytes: 2 * size, tls: config}
			got, err := l.run(t.Context(), server.Listener.Addr().String(), 0)
			if (err == nil) != tt.ok || tt.ok && got.gigabytes != fleetClients*2*size/1e9 {
				t.Errorf("%s%s, %d bytes: got %+v, %v", server.URL, tt.path, tt.size, got, err)
			}
		}
	}
}

func TestWarmUpContinuesUntilTheZipMemoryStopsGrowing(t *testing.T) {
	t.Parallel()
	used := make(chan int, 1)
	admin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, zipMemoryMetric, <-used)
	}))
	defer admin.Close()
	p, runs := &process{ready: map[string]string{"admin": admin.Listener.Addr().String()}}, 0
	err := p.settle(t.Context(), func(time.Duration) error {
		runs++
		used <- min(runs, 3)
		return nil
	})
	if err != nil || runs != 4 {
		t.Errorf("got %d runs, %v; want 4", runs, err)
	}
}

func TestOverflowFailsIfALimitIsExceededOrTheBudgetIsUnused(t *testing.T) {
	t.Parallel()
	const limit, budget = 256 << 20, 32 << 20
	for _, tt := range []struct {
		zips, rss float64
		ok        bool
	}{{budget, 1, true}, {budget + 1, 1, false}, {budget, limit - 1, false}, {0, 1, false}} {
		if err := (&overflowServer{peakZips: tt.zips, peakRSS: tt.rss}).check(limit); (err == nil) != tt.ok {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}
