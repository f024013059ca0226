package storage

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/internal/testing/suite"
	"github.com/ringmod/ringmod/test/baddisk"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// For a while, every write fails with EIO. Downloads must succeed, "ringmod status" must report the
// failure, and caching must resume when the disk recovers.
func TestNodeKeepsServingWhileDiskWritesFail(t *testing.T) {
	t.Parallel()
	v := newLargeModules(t, 12)
	d := baddisk.New(t)
	p := harness.Serve(t, "--data-dir", d.Dir, "--sumdb", "off", "--upstream", v.fake.URL, "--zip-memory", "off")
	for i := range v.count / 2 {
		v.read(t, p, i)
	}
	d.FailWrites(syscall.EIO)
	v.readAll(t, p)
	wantReadOnly(t, p, true)
	if _, status, _ := harness.Run(t, nil, "status", "--addr", p.GRPC); !strings.Contains(status, "is failing (") || !strings.Contains(status, "Check the system log") {
		t.Errorf("status does not report the disk failure:\n%s", status)
	}
	v.readAll(t, p)
	d.Heal()
	wantReadOnly(t, p, false)
	v.readAll(t, p)
	v.fake.Reset()
	v.readAll(t, p)
	if got := v.fake.Count(".zip"); got != 0 {
		t.Errorf("%d zips were fetched again after the disk recovered", got)
	}
}

// The disk of one of three nodes fails or hangs while clients read replicated objects. No request
// may fail, and nothing may be fetched again.
func TestReadsFailOverWhenADiskFailsOrHangs(t *testing.T) {
	t.Parallel()
	for name, breakDisk := range map[string]func(*baddisk.Disk){
		"fails": func(d *baddisk.Disk) { d.Fail(syscall.EIO) },
		"hangs": (*baddisk.Disk).Hang,
	} {
		t.Run(name, func(t *testing.T) {
			if suite.Short() && name == "hangs" {
				t.Skip("takes most of a minute; internal/store tests a hung disk in virtual time; run by make test-long")
			}
			t.Parallel()
			d := baddisk.New(t)
			fake := upstreamtest.New(t)
			c := harness.NewCluster(t, "--upstream", fake.URL)
			n1 := c.StartNode(harness.Spec{Name: "n1", Flags: []string{"--data-dir", d.Dir}})
			c.StartNode(harness.Spec{Name: "n2"})
			c.StartNode(harness.Spec{Name: "n3"})
			gateway := c.StartGateway(harness.Spec{Name: "g1"})
			c.WaitConverged()
			all := systest.ObjectsOf(fake, systest.AddModules(t, fake, "m", 20, 100<<10))
			systest.ReadConcurrently(t, gateway, all)
			systest.Eventually(t, "all objects to be replicated", func() bool {
				stored, lag := 0.0, 0.0
				for _, p := range c.Running() {
					if p.GRPC != "" {
						stored += p.Metric("ringmod_disk_objects")
						lag += p.Metric("ringmod_replication_lag_seconds")
					}
				}
				return stored >= float64(2*len(all)) && lag == 0
			})
			fake.Reset()

			clients := systest.StartLoad(t, 2, all.Any(), gateway)
			breakDisk(d)
			began := time.Now()
			wantServing(t, n1, grpc_health_v1.HealthCheckResponse_NOT_SERVING)
			detectionTime := time.Since(began)
			t.Logf("NOT_SERVING after %v", detectionTime)
			systest.Within(t, systest.Timeout, "n2 to report the disk of n1", func() error {
				_, status, _ := harness.Run(t, nil, "status", "--addr", c.Member("n2").GRPC)
				if !strings.Contains(status, "cannot be read (") || !strings.Contains(status, "n1 cannot store new modules") {
					return fmt.Errorf("status does not report the disk failure:\n%s", status)
				}
				return nil
			})
			d.Heal()
			wantServing(t, n1, grpc_health_v1.HealthCheckResponse_SERVING)
			clients.Finish(t)
			clients.Report(t, "requests", time.Time{}, time.Now(), nil)
			if answered := clients.CountBetween(began, began.Add(detectionTime)); name == "hangs" && answered < 100 {
				t.Errorf("only %d requests completed before the disk failure was detected, although other nodes have copies", answered)
			}
			systest.WantNoRefetch(t, systest.WithoutLists(fake.Requests()))
			if got := n1.Metric("ringmod_scrub_repairs_total"); got != 0 {
				t.Errorf("%v intact copies were treated as corrupt", got)
			}
		})
	}
}

func wantServing(t *testing.T, p *harness.Process, want grpc_health_v1.HealthCheckResponse_ServingStatus) {
	t.Helper()
	conn := p.Conn()
	systest.Within(t, time.Minute, p.Name+" to be "+want.String(), func() error {
		r, err := grpc_health_v1.NewHealthClient(conn).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
		if err == nil && r.GetStatus() != want {
			err = fmt.Errorf("it is %v", r.GetStatus())
		}
		return err
	})
}
