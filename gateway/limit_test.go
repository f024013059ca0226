package gateway_test

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/gateway"
)

// limitedServer serves h with a limit of n connections and returns its URL.
func limitedServer(t *testing.T, h http.HandlerFunc, n int) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := gateway.Server(h, nil)
	front := gateway.Limit(s, l, n)
	done := make(chan error, 1)
	go func() { done <- s.Serve(front) }()
	t.Cleanup(func() {
		s.Close()
		<-done
	})
	return "http://" + l.Addr().String()
}

// Every client keeps its connection open, so waiting clients are served only if the server closes
// idle connections.
func TestConnectionLimitClosesIdleConnectionsToAdmitNewClients(t *testing.T) {
	t.Parallel()
	const limit, clients = 4, 50
	var active, peak atomic.Int32
	url := limitedServer(t, func(w http.ResponseWriter, _ *http.Request) {
		if n := active.Add(1); n > peak.Load() {
			peak.Store(n)
		}
		defer active.Add(-1)
		_, _ = io.WriteString(w, "ok")
	}, limit)
	var wg sync.WaitGroup
	for range clients {
		wg.Go(func() {
			client := &http.Client{Transport: &http.Transport{}, Timeout: time.Minute}
			t.Cleanup(client.CloseIdleConnections)
			for range 20 {
				resp, err := client.Get(url)
				if err != nil {
					t.Error(err)
					return
				}
				if body, err := io.ReadAll(resp.Body); err != nil || string(body) != "ok" {
					t.Errorf("got %q, %v", body, err)
				}
				resp.Body.Close()
			}
		})
	}
	wg.Wait()
	if got := peak.Load(); got > limit {
		t.Errorf("%d requests at a time, want %d", got, limit)
	}
}

func TestConnectionLimitDoesNotCloseActiveConnections(t *testing.T) {
	t.Parallel()
	started, release := make(chan struct{}), make(chan struct{})
	url := limitedServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			close(started)
			<-release
		}
		_, _ = io.WriteString(w, "ok")
	}, 1)
	results := make(chan error, 2)
	get := func(path string) {
		resp, err := (&http.Client{Transport: &http.Transport{}}).Get(url + path)
		if err == nil {
			_, err = io.ReadAll(resp.Body)
			resp.Body.Close()
		}
		results <- err
	}
	go get("/slow")
	<-started
	go get("/next") // waits in the accept queue
	select {
	case err := <-results:
		t.Fatalf("a request finished while the first was blocked: %v", err)
	case <-time.After(100 * time.Millisecond):
	}
	close(release)
	for range 2 {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
}

func TestConnectionLimitAlsoAppliesToConcurrentHTTP2Requests(t *testing.T) {
	t.Parallel()
	const limit, requests = 3, 30
	var active, peak atomic.Int32
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		if n := active.Add(1); n > peak.Load() {
			peak.Store(n)
		}
		defer active.Add(-1)
		time.Sleep(time.Millisecond)
	}))
	s.EnableHTTP2 = true
	s.Listener = gateway.Limit(s.Config, s.Listener, limit)
	s.StartTLS()
	t.Cleanup(s.Close)
	var wg sync.WaitGroup
	for range requests {
		wg.Go(func() {
			resp, err := s.Client().Get(s.URL)
			if err != nil {
				t.Error(err)
				return
			}
			resp.Body.Close()
			if resp.ProtoMajor != 2 || resp.StatusCode != http.StatusOK {
				t.Errorf("got %s by %s", resp.Status, resp.Proto)
			}
		})
	}
	wg.Wait()
	if got := peak.Load(); got > limit {
		t.Errorf("%d requests at a time, want %d", got, limit)
	}
}
