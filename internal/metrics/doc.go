// Package metrics turns what coordinators and workers tell their observers into metrics for
// Prometheus. It and package httpserver are the only ones that know of Prometheus.
//
// docs/metrics.md lists all metrics. Durations are in seconds. A gauge of a job has the very number
// that metrics.jsonl or eval.jsonl has, and is absent while there is none.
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

// gauges describe the numbers that a collector reads from a state when it is asked.
type gauges map[string]*prometheus.Desc

func (g gauges) add(name, help string, labels ...string) {
	g[name] = prometheus.NewDesc(name, help, labels, nil)
}

// describe sends all descriptions.
func (g gauges) describe(to chan<- *prometheus.Desc) {
	for _, d := range g {
		to <- d
	}
}

// send sends the value of one of them.
func (g gauges) send(to chan<- prometheus.Metric, name string, value float64, labels ...string) {
	to <- prometheus.MustNewConstMetric(g[name], prometheus.GaugeValue, value, labels...)
}

// number is 1 for true, as Prometheus has it.
func number(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
