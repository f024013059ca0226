//go:build screenshot

package browser

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

const (
	screenshotFile = "docs/images/cluster.png"
	screenshotSize = 200_000
	trafficTime    = 40 * time.Second
)

// TestScreenshot writes the README's image of the cluster page.
func TestScreenshot(t *testing.T) {
	t.Parallel()
	upstream := upstreamtest.New(t)
	upstream.Fault("", upstreamtest.Fault{DelayHeader: 25 * time.Millisecond})
	modules := make([]upstreamtest.Module, 600)
	random := rand.New(rand.NewPCG(1, 1))
	for i := range modules {
		modules[i] = upstreamtest.Module{Path: fmt.Sprintf("example.com/m%d", i), Version: "v1.0.0", Pad: random.Int64N(1 << 20)}
	}
	upstream.Add(modules...)
	cluster := harness.NewCluster(t, "--upstream", upstream.URL, "--log-level", "warn")
	for i := range 6 {
		cluster.StartNode(harness.Spec{
			Name: fmt.Sprintf("node-%d", i+1), Region: "eu-west", Zone: "eu-west-" + string(rune('a'+i/2)), Flags: []string{"--disk-limit", "1GiB"},
		})
	}
	gateway := cluster.StartGateway(harness.Spec{Name: "gateway-1", Region: "eu-west", Zone: "eu-west-a"})
	cluster.WaitConverged()
	b := newTab(t, gateway.URL())

	popularity := rand.NewZipf(random, 1.2, 4, uint64(len(modules)-1))
	for start := time.Now(); time.Since(start) < trafficTime; {
		m := modules[popularity.Uint64()]
		for _, ext := range []string{".info", ".mod", ".zip"} {
			if _, err := systest.Digest(t.Context(), gateway.URL()+"/"+m.Path+"/@v/"+m.Version+ext); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(10 * time.Millisecond)
	}

	b.open("/-/cluster", http.StatusOK)
	bottom := eval[int64](b, `() => Math.ceil(document.querySelector("#capacity").getBoundingClientRect().bottom)`)
	run(b, chromedp.EmulateViewport(light.width, bottom+10))
	image := run(b, chromedp.CaptureScreenshot())
	if len(image) > screenshotSize {
		t.Fatalf("the image has %d bytes, want at most %d", len(image), screenshotSize)
	}
	if err := os.WriteFile(screenshotFile, image, 0o644); err != nil {
		t.Fatal(err)
	}
}
