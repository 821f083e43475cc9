package httpapi

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dptune/dpt/model/serving"
)

// Metrics are what Prometheus sees of a server.
type Metrics struct {
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
	queries  prometheus.Histogram
	prompts  prometheus.Histogram
	passes   prometheus.Histogram
	waits    prometheus.Histogram
}

// NewMetrics returns metrics that are all zero.
func NewMetrics() *Metrics {
	seconds := prometheus.ExponentialBuckets(0.001, 2, 17) // to a minute
	sizes := prometheus.ExponentialBuckets(1, 2, 9)
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets})
	}
	return &Metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "dpt_serve_requests_total",
			Help: "Requests by their kind and HTTP status; 499 is a client that left before its answer.",
		}, []string{"request", "status"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "dpt_serve_request_duration_seconds", Help: "Time from a request to its answer.", Buckets: seconds,
		}, []string{"request"}),
		queries: histogram("dpt_serve_pass_queries", "Inputs that a pass of the model answers together.", sizes),
		prompts: histogram("dpt_serve_pass_prompts", "Different prompts in a pass.", sizes),
		passes:  histogram("dpt_serve_pass_duration_seconds", "Time that a pass takes.", seconds),
		waits:   histogram("dpt_serve_wait_seconds", "Time that the first input of a pass has waited.", seconds),
	}
}

// Observe is told of each pass.
func (m *Metrics) Observe(b serving.Batch) {
	m.queries.Observe(float64(b.Queries))
	m.prompts.Observe(float64(b.Prompts))
	m.passes.Observe(b.Took.Seconds())
	m.waits.Observe(b.Waited.Seconds())
}

func (m *Metrics) request(pattern string, status int, took time.Duration) {
	m.requests.WithLabelValues(pattern, strconv.Itoa(status)).Inc()
	m.duration.WithLabelValues(pattern).Observe(took.Seconds())
}

// Collectors are all metrics, with those of a library and a batcher.
func (m *Metrics) Collectors(l *Library, b *serving.Batcher) []prometheus.Collector {
	gauge := func(name, help string, value func() int) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help},
			func() float64 { return float64(value()) })
	}
	return []prometheus.Collector{
		m.requests, m.duration, m.queries, m.prompts, m.passes, m.waits,
		gauge("dpt_serve_prompts", "Prompts that are served.", l.Len),
		gauge("dpt_serve_waiting", "Inputs that wait for a pass.", b.Waiting),
	}
}
