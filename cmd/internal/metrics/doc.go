// Package metrics exports coordinator and worker activity to Prometheus.
//
// docs/reference/metrics.md lists all metrics. Durations are in seconds. Job gauges have exactly
// the values in metrics.jsonl and eval.jsonl, and are absent until there is a value.
package metrics

import "github.com/prometheus/client_golang/prometheus"

// durations are the buckets of all histograms: from half a millisecond to five minutes, each bucket
// about twice the one before.
var durations = []float64{
	.0005, .001, .002, .005, .01, .02, .05, .1, .2, .5, 1, 2, 5, 10, 20, 30, 60, 120, 300,
}

func newHistogram(name, help string) prometheus.Histogram {
	return prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: durations})
}

// gauges holds the descriptors of the metrics that are computed at scrape time.
type gauges map[string]*prometheus.Desc

func (g gauges) add(name, help string, labels ...string) {
	g[name] = prometheus.NewDesc(name, help, labels, nil)
}

func (g gauges) describe(to chan<- *prometheus.Desc) {
	for _, d := range g {
		to <- d
	}
}

func (g gauges) send(to chan<- prometheus.Metric, name string, value float64, labels ...string) {
	to <- prometheus.MustNewConstMetric(g[name], prometheus.GaugeValue, value, labels...)
}

// number converts a Boolean to 0 or 1.
func number(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
