package workday

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/work"
)

// The numbers of the clients.
const (
	readerClient = iota
	botClient
	hangingClient
	firstDeveloperClient
	firstJobClient = firstDeveloperClient + developers
)

const (
	idleTime = 5 * time.Second
	timeout  = time.Hour // ends a day on which a request never returns
)

// Network connects a day's clients to the proxy under test.
type Network struct {
	// Dial opens a connection from the address of a client. Clients are numbered from 0.
	Dial func(ctx context.Context, client int) (net.Conn, error)
	// DialIdle, if not nil, connects to another proxy, which gets only the reader's requests.
	DialIdle func(ctx context.Context, client int) (net.Conn, error)
	// DuringBurst, if not nil, is called when the jobs have started.
	DuringBurst func()
}

// Clients returns the number of clients on a day.
func (d Day) Clients() int { return firstJobClient + d.Jobs }

// Failure is a failed request to a healthy source.
type Failure struct {
	Target target.Target
	Time   time.Time
	Err    error
}

// Result is what the clients have observed. Clients continue after a failure, so durations mean little
// if there are any.
type Result struct {
	Failures   []Failure
	FailedJobs int
	Burst      time.Duration // until the last job has ended

	Alone, BesideBot, InBurst time.Duration // the slowest developer's download of one new public module
	IdleHits, BurstHits       time.Duration // the 99th percentile of requests for cached files
	IdleProxyHits             time.Duration // the same for Network.DialIdle, during the burst
}

type run struct {
	day     Day
	network Network

	mu     sync.Mutex // guards the Failures, FailedJobs and Burst of result
	result Result
}

// Run runs the day. The reader and the developers first use the idle proxy. Then the bot and the requests
// for the hanging repository start, the developers download again, and the burst follows.
func (d Day) Run(ctx context.Context, network Network) Result {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r := &run{day: d, network: network}
	var cached []string
	for i := range cachedModules {
		cached = append(cached, fmt.Sprintf("%s/cached%d", publicHost, i))
	}
	r.download(ctx, readerClient, cached)
	idleProxy := &run{day: d, network: Network{Dial: network.DialIdle}}
	if network.DialIdle != nil {
		idleProxy.download(ctx, readerClient, cached)
	}
	r.result.Alone = r.develop(ctx, "alone", 0)
	idle, endIdle := context.WithTimeout(ctx, idleTime)
	defer endIdle()
	r.result.IdleHits = r.read(ctx, cached, idle.Done())

	var hanging, others sync.WaitGroup
	hanging.Go(func() { r.requestHanging(ctx) })
	others.Go(func() { r.list(ctx) })
	beforeBurst, startBurst := context.WithTimeout(ctx, 3*r.result.Alone) // a developer who is starved must not delay the burst
	others.Go(func() {
		defer startBurst()
		r.result.BesideBot = r.develop(ctx, "beside-bot", d.ListTime/2)
	})
	<-beforeBurst.Done()

	bursting, endBurst := context.WithCancel(ctx)
	others.Go(func() { r.result.InBurst = r.develop(ctx, "in-burst", d.ZipTime) })
	others.Go(func() { r.result.BurstHits = r.read(ctx, cached, bursting.Done()) })
	if network.DialIdle != nil {
		others.Go(func() { r.result.IdleProxyHits = idleProxy.read(ctx, cached, bursting.Done()) })
	}
	r.burst(ctx)
	endBurst()
	others.Wait()
	r.result.Failures = append(r.result.Failures, idleProxy.result.Failures...)
	cancel()
	hanging.Wait()
	return r.result
}

// RunBurst runs only the jobs.
func (d Day) RunBurst(ctx context.Context, network Network) Result {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r := &run{day: d, network: network}
	r.burst(ctx)
	return r.result
}

// RunBurstWithDevelopers is like RunBurst, but the developers also take turns to start downloading a module,
// at regular intervals during a period. InBurst is the mean of those downloads.
func (d Day) RunBurstWithDevelopers(ctx context.Context, network Network, period time.Duration) Result {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, took := &run{day: d, network: network}, make([]time.Duration, 3*developers)
	var downloads sync.WaitGroup
	for i := range took {
		downloads.Go(func() {
			_ = work.Sleep(ctx, period*time.Duration(i+1)/time.Duration(len(took)))
			start := time.Now()
			r.download(ctx, firstDeveloperClient+i%developers, []string{fmt.Sprintf("%s/in-burst%d", publicHost, i)})
			took[i] = time.Since(start)
		})
	}
	r.burst(ctx)
	downloads.Wait()
	for _, duration := range took {
		r.result.InBurst += duration / time.Duration(len(took))
	}
	return r.result
}

func (r *run) burst(ctx context.Context) {
	start := time.Now()
	var jobs sync.WaitGroup
	for job := range r.day.Jobs {
		jobs.Go(func() {
			ok := r.download(ctx, firstJobClient+job, r.day.DependenciesOf(job))
			r.mu.Lock()
			defer r.mu.Unlock()
			r.result.Burst = time.Since(start)
			if !ok {
				r.result.FailedJobs++
			}
		})
	}
	if r.network.DuringBurst != nil {
		r.network.DuringBurst()
	}
	jobs.Wait()
}

// develop makes each developer download a new module after a delay, and returns the longest duration.
func (r *run) develop(ctx context.Context, name string, delay time.Duration) time.Duration {
	_ = work.Sleep(ctx, delay)
	start := time.Now()
	var downloads sync.WaitGroup
	for i := range developers {
		downloads.Go(func() { r.download(ctx, firstDeveloperClient+i, []string{fmt.Sprintf("%s/%s%d", publicHost, name, i)}) })
	}
	downloads.Wait()
	return time.Since(start)
}

// download requests the go.mod files, checksum records and zips of modules, and reports whether it got all.
func (r *run) download(ctx context.Context, number int, paths []string) bool {
	client := r.newClient(number)
	defer client.CloseIdleConnections()
	var mods, lookups, zips []string
	for _, path := range paths {
		mods = append(mods, fileOf(path, ".mod"))
		zips = append(zips, fileOf(path, ".zip"))
		if !strings.HasPrefix(path, PrivateHost) {
			lookups = append(lookups, sumdbPath+"/lookup/"+path+"@"+Version)
		}
	}
	return r.getAll(ctx, client, jobConcurrency, slices.Concat(mods, lookups, zips)...)
}

func (r *run) list(ctx context.Context) {
	client := r.newClient(botClient)
	defer client.CloseIdleConnections()
	var names []string
	for i := range r.day.Lists {
		names = append(names, r.day.listed(i)+"/@v/list")
	}
	r.getAll(ctx, client, botConcurrency, names...)
}

func (r *run) requestHanging(ctx context.Context) {
	client := r.newClient(hangingClient)
	defer client.CloseIdleConnections()
	var requests sync.WaitGroup
	for i := range hangingRequests {
		requests.Go(func() {
			_ = r.day.get(ctx, client, target.MustParse(fmt.Sprintf("%s/@v/v1.%d.0.info", HangingModule, i)))
		})
	}
	requests.Wait()
}

// read requests files of the modules until done is closed, and returns the 99th percentile of the latency.
func (r *run) read(ctx context.Context, paths []string, done <-chan struct{}) time.Duration {
	client := r.newClient(readerClient)
	defer client.CloseIdleConnections()
	var names []string
	for _, path := range paths {
		names = append(names, fileOf(path, ".mod"), fileOf(path, ".zip"))
	}
	var latencies []time.Duration
	for {
		start := time.Now()
		r.getAll(ctx, client, 1, names[len(latencies)%len(names)])
		latencies = append(latencies, time.Since(start))
		select {
		case <-time.After(r.day.ReadInterval):
		case <-done:
			slices.Sort(latencies)
			return latencies[len(latencies)*99/100]
		}
	}
}

func (r *run) newClient(number int) *http.Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return r.network.Dial(ctx, number) }
	return &http.Client{Transport: &http.Transport{DialContext: dial, MaxIdleConnsPerHost: botConcurrency}}
}

// getAll requests the named targets, records the failures, and reports whether there were none.
func (r *run) getAll(ctx context.Context, client *http.Client, concurrency int, names ...string) bool {
	var requests errgroup.Group
	requests.SetLimit(concurrency)
	for _, name := range names {
		requests.Go(func() error {
			t := target.MustParse(name)
			err := r.day.get(ctx, client, t)
			if err != nil {
				r.mu.Lock()
				defer r.mu.Unlock()
				r.result.Failures = append(r.result.Failures, Failure{t, time.Now(), err})
			}
			return err
		})
	}
	return requests.Wait() == nil
}

// get requests t, and compares a module file with that of the source.
func (d Day) get(ctx context.Context, client *http.Client, t target.Target) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/"+t.String(), http.NoBody) // Network.Dial chooses the server
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	switch {
	case err != nil:
		return err
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("status %d: %s", resp.StatusCode, bytes.TrimSpace(body))
	case t.Kind.Sumdb():
		return nil
	}
	want, err := d.content(t)
	if err == nil && !bytes.Equal(bytes.TrimSpace(body), bytes.TrimSpace(want)) { // goproxy omits the last newline of a list
		return errors.New("wrong content")
	}
	return err
}
