package cluster

import (
	"crypto/rand"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/gitserver"
	"github.com/ringmod/ringmod/test/internal/systest"
)

type countingResponse struct {
	http.ResponseWriter

	bytes *atomic.Int64
}

func (w countingResponse) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p)
	w.bytes.Add(int64(n))
	return n, err
}

// wantUpstreamBytes waits until a node's totals are within 2% of sent. It adds up the days, because a test can pass midnight.
func wantUpstreamBytes(t *testing.T, at *harness.Process, sent func() int64, wantMissing ...string) {
	t.Helper()
	systest.Within(t, systest.Timeout, "the daily totals", func() error {
		r, err := ringmodv1.NewAdminServiceClient(at.Conn()).Status(t.Context(), &ringmodv1.StatusRequest{})
		if err != nil {
			return err
		}
		var got uint64
		var missing []string
		for _, day := range r.GetTraffic().GetDays() {
			got += day.GetUpstreamBytes()
			missing = append(missing, day.GetMissing()...)
		}
		if math.Abs(float64(got)/float64(sent())-1) > 0.02 || !slices.Equal(slices.Compact(missing), wantMissing) {
			return fmt.Errorf("got %v, want %d bytes from upstream without %q", r.GetTraffic(), sent(), wantMissing)
		}
		t.Logf("upstream sent %d bytes: %v", sent(), r.GetTraffic())
		return nil
	})
}

func TestUpstreamBytesMatchACountingUpstreamAcrossRestartsAndNameAMissingNode(t *testing.T) {
	t.Parallel()
	fake := upstreamtest.New(t)
	var sent atomic.Int64
	counting := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fake.ServeHTTP(countingResponse{w, &sent}, r) }))
	t.Cleanup(counting.Close)
	c, _ := systest.StartCluster(t, fake, 3, 1, "--upstream", counting.URL, "--sumdb", fake.SumdbKey())
	download := func(name string) {
		objects := systest.ObjectsOf(fake, systest.AddModules(t, fake, name, 12, 100<<10))
		for range 3 {
			systest.ReadAll(t, c.Member("g1"), objects)
		}
	}
	download("first")
	for _, name := range []string{"g1", "n1", "n2", "n3"} {
		c.Member(name).Stop()
	}
	for _, name := range []string{"n1", "n2", "n3", "g1"} {
		c.Restart(name)
	}
	c.WaitConverged()
	wantUpstreamBytes(t, c.Member("n1"), sent.Load)

	download("second")
	c.Member("n3").Stop()
	wantUpstreamBytes(t, c.Member("n1"), sent.Load, "n3")
	c.Restart("n3")
	c.WaitConverged()
	wantUpstreamBytes(t, c.Member("n3"), sent.Load)

	download("third")
	if status, text := c.Member("n1").Command(t.Context(), "drain", "n3"); status != 0 {
		t.Fatal(text)
	}
	if err := c.Member("n3").Wait(); err != nil {
		t.Fatal(err)
	}
	wantUpstreamBytes(t, c.Member("n1"), sent.Load)

	c.Member("n2").Kill()
	c.Restart("n2")
	wantUpstreamBytes(t, c.Member("n2"), sent.Load, "n2")
}

func TestUpstreamBytesMatchACountingGitHost(t *testing.T) {
	t.Parallel()
	const root = "git.example.com/lib"
	host := gitserver.New(t)
	repo := host.Repo(root)
	c := harness.NewCluster(t, "--upstream", "direct", "--private", "git.example.com", "--sumdb", "off")
	node := c.StartServe(harness.Spec{Name: "n1", Env: host.Env()})
	for _, version := range []string{"v1.0.0", "v1.1.0"} {
		data := make([]byte, 1<<20)
		rand.Read(data)
		repo.Commit(map[string]string{"go.mod": "module " + root + "\n", "data": string(data)}, version)
		harness.NewGo(t, "GOPROXY="+node.URL(), "GOSUMDB=off").Must("mod", "download", root+"@"+version)
		wantUpstreamBytes(t, node, host.Sent)
	}
}
