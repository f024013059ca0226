package proxy

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ringmod/ringmod/test/harness"
)

const (
	benchModule, benchVersion = "k8s.io/api", "v0.34.13"
	benchBrowsers             = 10
	// benchWindow is the duration of each latency sample. Samples with and without browsers alternate.
	benchWindow  = 2 * time.Second
	benchWindows = 3
)

// BenchmarkWebUI measures how long the pages of a large real module take to load, and how browsing
// them affects the latency of cache hits. It needs the proxy in 'go env GOPROXY' and an idle
// machine. Run it with -benchtime 1x.
func BenchmarkWebUI(b *testing.B) {
	goproxy, err := exec.CommandContext(b.Context(), "go", "env", "GOPROXY").Output()
	if err != nil {
		b.Fatal(err)
	}
	upstream, _, _ := strings.Cut(strings.ReplaceAll(strings.TrimSpace(string(goproxy)), "|", ","), ",")
	sums := map[string]float64{}
	for b.Loop() {
		p := harness.Serve(b, "--upstream", upstream, "--sumdb", "off", "--data-dir", b.TempDir(), "--readahead=false", "--log-level", "error")
		for unit, value := range measureWebUI(b, p.URL()) {
			sums[unit] += value
		}
		p.Stop()
	}
	b.ReportMetric(0, "ns/op")
	for unit, sum := range sums {
		b.ReportMetric(sum/float64(b.N), unit)
	}
}

func measureWebUI(b *testing.B, gateway string) map[string]float64 {
	b.Helper()
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: benchBrowsers + 1, DisableCompression: true}}
	defer client.CloseIdleConnections()
	get := func(ctx context.Context, url string, to io.Writer) (time.Duration, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return 0, err
		}
		req.Header.Set("Accept-Encoding", "gzip") // as browsers do
		start := time.Now()
		resp, err := client.Do(req)
		if err != nil {
			return 0, err
		}
		defer resp.Body.Close()
		if _, err = io.Copy(to, resp.Body); err == nil && resp.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s: %s", url, resp.Status)
		}
		return time.Since(start), err
	}
	must := func(url string, to io.Writer) time.Duration {
		took, err := get(b.Context(), url, to)
		if err != nil {
			b.Fatal(err)
		}
		return took
	}

	files, pages := gateway+"/"+benchModule+"/@v/"+benchVersion, gateway+"/-/m/"+benchModule+"@"+benchVersion
	var archive bytes.Buffer
	must(files+".mod", io.Discard)
	must(files+".zip", &archive)
	uncached := modulePages(b, archive.Bytes())
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		var list strings.Builder
		if must(gateway+"/-/api/v1/versions", &list); strings.Contains(list.String(), `"replicas":1`) {
			break
		} else if time.Now().After(deadline) {
			b.Fatalf("the zip was not stored: %s", &list)
		}
	}

	first := must(pages+"/core/v1", io.Discard)
	var cached []time.Duration
	for range 20 {
		cached = append(cached, must(pages+"/core/v1", io.Discard))
	}

	hits := func() (took []time.Duration) {
		for start := time.Now(); time.Since(start) < benchWindow; time.Sleep(time.Millisecond) {
			took = append(took, must(files+".mod", io.Discard))
		}
		return took
	}
	var alone, browsing []time.Duration
	var next, refused atomic.Int64
	for range benchWindows {
		alone = append(alone, hits()...)
		var stop atomic.Bool
		var browsers sync.WaitGroup
		for range benchBrowsers {
			browsers.Go(func() {
				for !stop.Load() {
					i := int(next.Add(1)) - 1
					if i >= len(uncached) {
						b.Error("no uncached pages are left: shorten benchWindow")
						return
					}
					if _, err := get(b.Context(), pages+uncached[i], io.Discard); err != nil {
						refused.Add(1)
					}
				}
			})
		}
		browsing = append(browsing, hits()...)
		stop.Store(true)
		browsers.Wait()
	}
	return map[string]float64{
		"first-view-ms": first.Seconds() * 1000, "cached-page-ms": percentileMs(cached, 50),
		"hit-p99-alone-ms": percentileMs(alone, 99), "hit-p99-browsing-ms": percentileMs(browsing, 99),
		"hit-p99-ratio": percentileMs(browsing, 99) / percentileMs(alone, 99),
		"pages-browsed": float64(next.Load() - refused.Load()), "pages-failed": float64(refused.Load()),
	}
}

// modulePages returns distinct web UI paths for the files in benchModule's zip: first packages and
// Go source, then other files. It omits /core/v1, which the benchmark loads separately.
func modulePages(b *testing.B, archive []byte) []string {
	b.Helper()
	z, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		b.Fatal(err)
	}
	var pages, others []string
	seen := map[string]bool{"/core/v1": true}
	for _, f := range z.File {
		name := strings.TrimPrefix(f.Name, benchModule+"@"+benchVersion)
		if path.Ext(name) != ".go" {
			others = append(others, name+"?tab=source")
			continue
		}
		if dir := path.Dir(name); !seen[dir] {
			seen[dir], pages = true, append(pages, dir)
		}
		pages = append(pages, name+"?tab=source")
	}
	return append(pages, others...)
}

func percentileMs(samples []time.Duration, percent int) float64 {
	slices.Sort(samples)
	return samples[len(samples)*percent/100].Seconds() * 1000
}
