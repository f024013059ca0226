package systest

import (
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/workday"
)

// All go commands connect from the same address, so the first element of the path stands in for $remote_addr.
const burstServer = `
upstream ringmod { hash $client consistent; %s keepalive 64; }
server {
	listen %s backlog=1024;
	location ~ ^/(?<client>[0-9.]+)(?<file>/.*)$ {
		proxy_pass http://ringmod$file;
		proxy_http_version 1.1;
		proxy_set_header Connection "";
		proxy_set_header X-Forwarded-For $client;
		proxy_read_timeout 10m;
		proxy_next_upstream off;
	}
}
`

// Burst is 50 go commands with empty module caches, and three cold members behind nginx.
type Burst struct {
	t    *testing.T
	jobs []*harness.Go
}

// BurstConfig configures a Burst.
type BurstConfig struct {
	Quick        bool   // the queues last seconds instead of a minute
	FirstProgram string // the binary of the first member; see harness.Spec.Program
}

// NewBurst starts the servers, with the default limits, a checksum database and the real failure
// detector. The test must not be parallel.
func NewBurst(t *testing.T, cfg BurstConfig) *Burst {
	t.Helper()
	nginx, err := LookForServer("nginx")
	if err != nil {
		t.Skipf("%v: install nginx", err)
	}
	UseRealFailureDetector(t)
	day := workday.Full().WithJobs(50)
	day.PublicOnly, day.ZipTime = true, 5*time.Second
	if cfg.Quick {
		day.Dependencies, day.ZipTime = 6, time.Second
	}
	source, err := workday.NewSource(t.Context(), day)
	if err != nil {
		t.Fatal(err)
	}
	upstream := httptest.NewServer(source)
	t.Cleanup(upstream.Close)

	c := harness.NewCluster(t, "--upstream", upstream.URL, "--sumdb", source.SumdbKey, "--vulndb", "off")
	env := []string{"RINGMOD_TRUSTED_PROXIES=127.0.0.1/32"} // older releases would reject the flag
	var members strings.Builder
	for i, program := range []string{cfg.FirstProgram, "", ""} {
		p := c.StartServe(harness.Spec{Name: fmt.Sprint("n", i+1), Program: program, Env: env})
		fmt.Fprintf(&members, "server %s;", p.HTTP)
	}
	c.WaitConverged()

	addr, dir := reserve.Address(t), t.TempDir()
	config := strings.NewReplacer("DIR", dir, "PIECE", fmt.Sprintf(burstServer, &members, addr)).Replace(NginxConfig)
	file := filepath.Join(dir, "config")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	StartProxy(t, addr, nginx, "-e", "stderr", "-c", file)

	b := &Burst{t: t}
	for job := range day.Jobs {
		goproxy := fmt.Sprintf("http://%s/192.0.2.%d", addr, 1+job)
		g := newGo(t, source.SumdbKey, goproxy, "GOMAXPROCS=16") // the number of concurrent requests
		var requirements strings.Builder
		for _, path := range day.DependenciesOf(job) {
			fmt.Fprintln(&requirements, "require", path, workday.Version)
		}
		g.Write("go.mod", "module example.com/work\n\ngo 1.24\n\n"+requirements.String())
		b.jobs = append(b.jobs, g)
	}
	return b
}

// WantSuccess runs all commands concurrently, and fails the test if one of them fails.
func (b *Burst) WantSuccess() {
	b.t.Helper()
	start := time.Now()
	var running sync.WaitGroup
	for i, job := range b.jobs {
		running.Go(func() {
			if out, err := job.Run("mod", "download"); err != nil {
				b.t.Errorf("job %d: %v: %.300s", i, err, out)
			}
		})
	}
	running.Wait()
	b.t.Logf("%d go commands took %.1f s", len(b.jobs), time.Since(start).Seconds())
}
