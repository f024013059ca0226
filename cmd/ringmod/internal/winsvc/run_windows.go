package winsvc

import (
	"bytes"
	"context"
	"io"
	"os"
	"regexp"

	"golang.org/x/sys/windows/svc"
	"golang.org/x/sys/windows/svc/eventlog"
)

// stopHint tells the service manager how long a stop may take, in milliseconds.
const stopHint = 60_000

// Run runs p and returns its exit status. When running as a service, a stop request cancels p's
// context, and p's output goes to the event log with name as the source.
func Run(name string, p Program) int {
	if managed, err := svc.IsWindowsService(); err != nil || !managed {
		return p(context.Background(), os.Stdout, os.Stderr)
	}
	s := service{p, io.Discard}
	_ = eventlog.InstallAsEventCreate(name, eventlog.Error|eventlog.Warning|eventlog.Info) // the event source may already exist, and events are readable without it
	if log, err := eventlog.Open(name); err == nil {
		defer log.Close() //nolint:errcheck // the process is about to exit
		s.out = eventWriter{log}
	}
	if svc.Run(name, s) != nil {
		return 1
	}
	return 0
}

// service adapts a Program to svc.Handler.
type service struct {
	program Program
	out     io.Writer
}

// Execute implements svc.Handler.
func (s service) Execute(_ []string, requests <-chan svc.ChangeRequest, states chan<- svc.Status) (serviceSpecific bool, status uint32) {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	done := make(chan int, 1)
	go func() { done <- s.program(ctx, s.out, s.out) }()
	state := svc.Status{State: svc.Running, Accepts: svc.AcceptStop | svc.AcceptShutdown}
	states <- state
	for {
		select {
		case status := <-done:
			return status != 0, uint32(status)
		case r := <-requests:
			if r.Cmd == svc.Stop || r.Cmd == svc.Shutdown {
				state = svc.Status{State: svc.StopPending, WaitHint: stopHint}
				stop()
			}
			states <- state
		}
	}
}

// reporter is the subset of eventlog.Log that eventWriter uses.
type reporter interface {
	Info(id uint32, text string) error
	Warning(id uint32, text string) error
	Error(id uint32, text string) error
}

// eventWriter reports each line written to it as an event.
type eventWriter struct{ log reporter }

// levels matches a WARN or ERROR level in a JSON or text log line, or the "name: " prefix of a
// fatal error.
var levels = regexp.MustCompile(`^\w+: |"level":"(WARN|ERROR)"|\blevel=(WARN|ERROR)\b`)

// Write implements io.Writer.
func (e eventWriter) Write(p []byte) (int, error) {
	for line := range bytes.Lines(p) {
		line = bytes.TrimSpace(line)
		report := e.log.Error
		switch level := levels.Find(line); {
		case level == nil:
			report = e.log.Info
		case bytes.Contains(level, []byte("WARN")):
			report = e.log.Warning
		}
		if err := report(1, string(line)); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}
