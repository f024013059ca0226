package winsvc

import (
	"context"
	"fmt"
	"io"
	"slices"
	"testing"

	"golang.org/x/sys/windows/svc"
)

func TestServiceStopsOnStopOrShutdownRequest(t *testing.T) {
	t.Parallel()
	for _, cmd := range []svc.Cmd{svc.Stop, svc.Shutdown} {
		requests, states := make(chan svc.ChangeRequest, 2), make(chan svc.Status, 3)
		requests <- svc.ChangeRequest{Cmd: svc.Interrogate}
		requests <- svc.ChangeRequest{Cmd: cmd}
		s := service{func(ctx context.Context, _, _ io.Writer) int { <-ctx.Done(); return 0 }, io.Discard}
		if _, status := s.Execute(nil, requests, states); status != 0 {
			t.Errorf("status %d, want 0", status)
		}
		for i, want := range []svc.State{svc.Running, svc.Running, svc.StopPending} {
			if got := (<-states).State; got != want {
				t.Errorf("command %d: state %d is %d, want %d", cmd, i, got, want)
			}
		}
	}
}

func TestServiceReportsANonzeroExitStatus(t *testing.T) {
	t.Parallel()
	s := service{func(context.Context, io.Writer, io.Writer) int { return 2 }, io.Discard}
	if serviceSpecific, status := s.Execute(nil, nil, make(chan svc.Status, 1)); !serviceSpecific || status != 2 {
		t.Errorf("status %d, service-specific %v; want 2, true", status, serviceSpecific)
	}
}

type fakeEventLog []string

func (log *fakeEventLog) Info(_ uint32, text string) error    { return log.add("info", text) }
func (log *fakeEventLog) Warning(_ uint32, text string) error { return log.add("warning", text) }
func (log *fakeEventLog) Error(_ uint32, text string) error   { return log.add("error", text) }
func (log *fakeEventLog) add(kind, text string) error         { *log = append(*log, kind+" "+text); return nil }

func TestEventLogSeverityMatchesLevelOfLogLine(t *testing.T) {
	t.Parallel()
	var log fakeEventLog
	lines := []struct{ kind, text string }{
		{"info", `ready http=127.0.0.1:8080`},
		{"info", `{"level":"INFO","msg":"request"}`},
		{"warning", `{"level":"WARN","msg":"disk nearly full"}`},
		{"error", `time=2026-01-01 level=ERROR msg="not evicted"`},
		{"error", `ringmod: --http-addr: address already in use`},
	}
	var want []string
	for _, l := range lines {
		fmt.Fprintln(eventWriter{&log}, l.text)
		want = append(want, l.kind+" "+l.text)
	}
	if !slices.Equal(log, want) {
		t.Errorf("got %q, want %q", log, want)
	}
}
