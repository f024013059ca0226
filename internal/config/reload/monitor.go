package reload

import (
	"context"
	"sync/atomic"

	"github.com/ringmod/ringmod/internal/work"
	"github.com/ringmod/ringmod/internal/work/task"
)

// Failure is a file that could not be reloaded.
type Failure struct{ Name, Error string }

// Monitor checks files in the background, so that a failed reload is noticed before the file's next use,
// and a slow file system does not delay reports. The zero value has no files.
type Monitor struct {
	files    []monitored
	failures atomic.Pointer[[]Failure]
}

type monitored struct {
	name  string
	check func(context.Context) string
}

// Add adds a file, with a function like [File.Check]. It must be called before Run.
func (m *Monitor) Add(name string, check func(context.Context) string) {
	m.files = append(m.files, monitored{name, check})
}

// Run checks the files every WatchInterval until ctx is done.
func (m *Monitor) Run(ctx context.Context) error {
	if len(m.files) == 0 {
		return nil
	}
	passes := task.Periodic(ctx, "files")
	for work.Sleep(ctx, WatchInterval) == nil {
		var failures []Failure
		for _, f := range m.files {
			if text := f.check(ctx); text != "" {
				failures = append(failures, Failure{f.name, text})
			}
		}
		m.failures.Store(&failures)
		if len(failures) == 0 {
			passes.Succeeded()
		}
	}
	return nil
}

// Failures returns the result of the last check. The caller must not modify it.
func (m *Monitor) Failures() []Failure {
	if failures := m.failures.Load(); failures != nil {
		return *failures
	}
	return nil
}
