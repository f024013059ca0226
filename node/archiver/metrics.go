package archiver

import (
	"errors"
	"io/fs"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ringmod/ringmod/internal/telemetry/promutil"
)

type metrics struct {
	written, bytes prometheus.Counter
	reads          *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer, k *Keeper) *metrics {
	factory := promutil.To(reg)
	gauge := func(name, help string, value func(State) float64) {
		factory.Gauge(name, help, func() float64 { return value(k.State()) })
	}
	gauge("ringmod_archive_waiting_objects", "Objects waiting to be archived by this node.", func(s State) float64 { return float64(s.Objects) })
	gauge("ringmod_archive_waiting_bytes", "Bytes waiting to be archived by this node.", func(s State) float64 { return float64(s.Bytes) })
	gauge("ringmod_archive_lag_seconds", "Longest time that a queued object has been waiting to be archived.", func(s State) float64 { return s.Oldest.Seconds() })
	gauge("ringmod_archive_up", "Whether the archive is available (1) or failing (0).", func(s State) float64 { return promutil.Bool(s.Trouble == "") })
	gauge("ringmod_archive_bad_files", "Archived files that this node found damaged, unreadable or in conflict with a cached copy.", func(s State) float64 { return float64(s.BadFiles) })
	return &metrics{
		written: factory.Counter("ringmod_archive_written_total", "Objects written to the archive by this node."),
		bytes:   factory.Counter("ringmod_archive_written_bytes_total", "Bytes written to the archive by this node."),
		reads:   factory.Counters("ringmod_archive_reads_total", "Archive reads, by result (ok, absent, failed).", "result", "ok", "absent", "failed"),
	}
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
