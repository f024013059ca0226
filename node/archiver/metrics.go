package archiver

import (
	"errors"
	"io/fs"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/ringmod/ringmod/internal/telemetry/counts"
)

type metrics struct {
	written, bytes prometheus.Counter
	reads          *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer, k *Keeper) *metrics {
	in := promauto.With(reg)
	gauge := func(name, help string, of func(State) float64) {
		in.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return of(k.State()) })
	}
	gauge("ringmod_archive_waiting_objects", "Objects that this node is still to write to the archive.", func(s State) float64 { return float64(s.Objects) })
	gauge("ringmod_archive_waiting_bytes", "Bytes of these objects.", func(s State) float64 { return float64(s.Bytes) })
	gauge("ringmod_archive_lag_seconds", "How long the object has waited that has waited longest to be written to the archive.", func(s State) float64 { return s.Oldest.Seconds() })
	gauge("ringmod_archive_up", "1 while the archive answers, 0 while it fails.", func(s State) float64 {
		if s.Trouble != "" {
			return 0
		}
		return 1
	})
	gauge("ringmod_archive_bad_files", "Archived files that this node found damaged, unreadable or in conflict with a cached copy.", func(s State) float64 { return float64(s.BadFiles) })
	m := &metrics{
		written: in.NewCounter(prometheus.CounterOpts{Name: "ringmod_archive_written_total", Help: "Objects that this node has written to the archive."}),
		bytes:   in.NewCounter(prometheus.CounterOpts{Name: "ringmod_archive_written_bytes_total", Help: "Bytes that this node has written to the archive."}),
		reads:   in.NewCounterVec(prometheus.CounterOpts{Name: "ringmod_archive_reads_total", Help: "Files that were asked of the archive by result (ok, absent, failed)."}, []string{"result"}),
	}
	counts.Begin(m.reads, "ok", "absent", "failed")
	return m
}

func (m *metrics) wrote(size int64) {
	m.written.Inc()
	m.bytes.Add(float64(size))
}

func (m *metrics) read(err error) {
	result := "failed"
	switch {
	case err == nil:
		result = "ok"
	case errors.Is(err, fs.ErrNotExist):
		result = "absent"
	}
	m.reads.WithLabelValues(result).Inc()
}
