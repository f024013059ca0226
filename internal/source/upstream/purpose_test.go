package upstream_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/cacheapi/purpose"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/target"
)

// sourceEffects are what a request does at its sources.
type sourceEffects struct {
	retries         bool // it is repeated after a 502
	outlastsRefusal bool // it is repeated after a 429
	listsRepository bool
	readsRepository bool
	marksHostDown   bool // after its failures, a client's request is not sent
}

func TestPurposeDecidesTheEffectsOfARequestOnItsSources(t *testing.T) {
	t.Parallel()
	all := sourceEffects{retries: true, outlastsRefusal: true, listsRepository: true, readsRepository: true, marksHostDown: true}
	never := context.WithoutCancel(t.Context())
	awaited, cancel := context.WithCancel(never)
	cancel()
	for name, test := range map[string]struct {
		options cacheapi.Options
		want    sourceEffects
	}{
		"client":           {cacheapi.Options{}, all},
		"awaited prefetch": {cacheapi.Options{Purpose: purpose.Prefetch, Demand: awaited}, all},
		"prefetch":         {cacheapi.Options{Purpose: purpose.Prefetch, Demand: never}, sourceEffects{retries: true, listsRepository: true, marksHostDown: true}},
		"completion":       {cacheapi.Options{Purpose: purpose.Completion}, sourceEffects{retries: true, listsRepository: true, readsRepository: true}},
		"probe":            {cacheapi.Options{Purpose: purpose.Probe}, sourceEffects{marksHostDown: true}},
		"audit":            {cacheapi.Options{Purpose: purpose.Audit}, sourceEffects{retries: true, listsRepository: true, readsRepository: true, marksHostDown: true}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := test.options
				got := sourceEffects{
					retries:         succeedsAfter(t, http.StatusBadGateway, mod, o),
					outlastsRefusal: succeedsAfter(t, http.StatusTooManyRequests, mod, o),
					listsRepository: succeedsAfter(t, http.StatusNotFound, list, o),
					readsRepository: succeedsAfter(t, http.StatusNotFound, mod, o),
					marksHostDown:   marksHostDown(t, o),
				}
				if got != test.want {
					t.Errorf("got %+v, want %+v", got, test.want)
				}
			})
		})
	}
}

func fetchWith(t *testing.T, c *upstream.Client, name string, o cacheapi.Options) error {
	t.Helper()
	resp, err := c.Fetch(t.Context(), target.MustParse(name), upstream.Validators{}, o)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// succeedsAfter reports whether a fetch succeeds if the proxy before "direct" first responds with status.
func succeedsAfter(t *testing.T, status int, name string, o cacheapi.Options) bool {
	t.Helper()
	s, dial := inMemory(t)
	s.Fault(name, upstreamtest.Fault{Status: status, Times: 1})
	return fetchWith(t, client(t, upstream.Config{List: s.URL + ",direct", Dial: dial, VCS: &optionsVCS{}}), name, o) == nil
}

func marksHostDown(t *testing.T, o cacheapi.Options) bool {
	t.Helper()
	dialed := make(chan struct{}, 100)
	c := client(t, upstream.Config{List: "http://127.0.0.1:2", Dial: func(_ context.Context, network, _ string) (net.Conn, error) {
		dialed <- struct{}{}
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
	}})
	for i := range 5 {
		_ = fetchWith(t, c, fmt.Sprintf("example.com/m%d/@v/v1.0.0.mod", i), o)
	}
	before := len(dialed)
	_ = fetchWith(t, c, mod, cacheapi.Options{})
	return len(dialed) == before
}
