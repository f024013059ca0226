package proxy

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// deployments returns a start function for each kind of deployment. Each function starts ringmod
// with default limits in front of the fake upstream, and returns its gateways.
func deployments() map[string]func(*testing.T, *upstreamtest.Server) []*harness.Process {
	return map[string]func(*testing.T, *upstreamtest.Server) []*harness.Process{
		"serve": func(t *testing.T, fake *upstreamtest.Server) []*harness.Process {
			t.Helper()
			return []*harness.Process{systest.ServeVerifying(t, fake, t.TempDir())}
		},
		"cluster": func(t *testing.T, fake *upstreamtest.Server) []*harness.Process {
			t.Helper()
			_, gateways := systest.StartCluster(t, fake, 3, 2, "--sumdb", fake.SumdbKey())
			return gateways
		},
	}
}

// request requests a file of m and reads the whole response. It returns an error unless the status
// is 200 or 206. header alternates names and values.
func request(t *testing.T, gateway *harness.Process, method string, m upstreamtest.Module, ext string, header ...string) error {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, gateway.URL()+"/"+m.Path+"/@v/"+m.Version+ext, nil)
	if err != nil {
		return err
	}
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusPartialContent {
		text, _ := io.ReadAll(resp.Body)
		return fmt.Errorf("%s: %s: %s", req.URL.Path, resp.Status, strings.TrimSpace(string(text)))
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

func TestManyRequestsForOneZipDoNotTriggerZipPrefetches(t *testing.T) {
	t.Parallel()
	for name, start := range deployments() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t)
			shared := systest.AddModules(t, fake, "shared", 1, 3<<20)[0]
			graph := systest.AddModules(t, fake, "graph", 60, 0)
			fake.Fault(shared.Path+"/@v/", upstreamtest.Fault{DelayHeader: time.Second})
			gateways := start(t, fake)
			var clients errgroup.Group
			for i := range 300 {
				clients.Go(func() error {
					gateway := gateways[i%len(gateways)]
					switch i % 3 {
					case 0:
						return request(t, gateway, http.MethodHead, shared, ".zip")
					case 1:
						return request(t, gateway, http.MethodGet, shared, ".zip", "Range", "bytes=0-99")
					default:
						return request(t, gateway, http.MethodGet, shared, ".zip")
					}
				})
			}
			if err := clients.Wait(); err != nil {
				t.Fatal(err)
			}
			for _, m := range graph {
				if err := request(t, gateways[0], http.MethodGet, m, ".mod"); err != nil {
					t.Fatal(err)
				}
			}
			systest.Eventually(t, "prefetched .info files", func() bool {
				return fake.Count(".info")-fake.Count(shared.Path+"/@v/v1.0.0.info") >= len(graph)
			})
			for _, m := range graph {
				if fake.Count(m.Path+"/@v/"+m.Version+".zip") > 0 {
					t.Errorf("the zip of %s was prefetched", m.Path)
				}
			}
		})
	}
}

// The test imitates "ringmod download" with 32 concurrent requests for go.mod files and 32 for
// zips.
func TestRingmodDownloadTriggersNoReadaheadOrLoadShedding(t *testing.T) {
	t.Parallel()
	for name, start := range deployments() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fake := upstreamtest.New(t)
			all := systest.AddModules(t, fake, "m", 64, 4<<10)
			fake.Fault("", upstreamtest.Fault{DelayHeader: 200 * time.Millisecond})
			gateway := start(t, fake)[0]
			var kinds errgroup.Group
			for _, ext := range []string{".mod", ".zip"} {
				kinds.Go(func() error {
					var files errgroup.Group
					files.SetLimit(32)
					for _, m := range all {
						files.Go(func() error {
							return request(t, gateway, http.MethodGet, m, ext, "User-Agent", "ringmod-download/v1.0.0")
						})
					}
					return files.Wait()
				})
			}
			if err := kinds.Wait(); err != nil {
				t.Error(err)
			}
			if n := gateway.Metric("ringmod_readahead_objects_total"); n > 0 {
				t.Errorf("%v objects were predicted", n)
			}
		})
	}
}
