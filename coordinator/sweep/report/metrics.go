package report

import (
	"slices"
	"strings"

	"gonum.org/v1/gonum/stat"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
)

// cutTask splits the name of a metric, which in a mixture starts with its task, as in "cb.accuracy".
func cutTask(name string) (task, metric string) {
	i := strings.LastIndexByte(name, '.') + 1
	return name[:i], name[i:]
}

// selected returns the metrics with a name, of which a mixture may have one for each task. The empty
// name selects each task's first metric, as in the paper's Table 1.
func selected(metrics dataset.Metrics, name string) (list dataset.Metrics) {
	seen := map[string]bool{}
	for _, m := range metrics {
		task, metric := cutTask(m.Name)
		if name == m.Name || name == metric || name == "" && !seen[task] {
			list = append(list, m)
		}
		seen[task] = true
	}
	return list
}

// score returns the mean of the selected metrics, or NaN if there are none.
func score(metrics dataset.Metrics, name string) float64 {
	var values []float64
	for _, m := range selected(metrics, name) {
		values = append(values, m.Value)
	}
	return stat.Mean(values, nil)
}

// metricName names what score returns.
func metricName(metrics dataset.Metrics, name string) string {
	list := selected(metrics, name)
	var names []string
	for _, m := range list {
		if _, metric := cutTask(m.Name); !slices.Contains(names, metric) {
			names = append(names, metric)
		}
	}
	if len(list) > 1 {
		return "mean " + strings.Join(names, "/")
	}
	return strings.Join(names, "")
}

// choosingMetric returns the name of the metric that has chosen a run's state. It is empty if that is
// the first one, or no single metric.
func choosingMetric(spec job.Spec, metrics dataset.Metrics) string {
	name := spec.MetricForBest
	if name == "" {
		name = metrics.PrimaryName()
	}
	chosen := selected(metrics, name)
	if len(chosen) == 0 || slices.Equal(chosen, selected(metrics, "")) {
		return ""
	}
	return name
}

// agreeOnLeads makes runs lead with their first metric if others of the same rows were chosen by another
// one. They would otherwise be in separate columns, and could not be compared.
func agreeOnLeads(runs []*finishedRun) {
	leads := map[scoredRows]string{}
	for _, r := range runs {
		rows := scoredRowsOf(r.Run)
		if known, exists := leads[rows]; !exists {
			leads[rows] = r.lead
		} else if known != r.lead {
			leads[rows] = ""
		}
	}
	for _, r := range runs {
		r.lead = leads[scoredRowsOf(r.Run)]
	}
}

// measure is one metric on the rows of a column.
type measure struct {
	col  column
	name string // See selected.
}

// leading returns the measure that the main table shows.
func (c column) leading() measure { return measure{c, c.lead} }

// otherMeasures returns the metrics of a column's runs that the main table does not show.
func (g *grid) otherMeasures(col column) (list []measure) {
	for _, c := range g.cellsOf(col) {
		for _, r := range c.runs {
			shown := selected(r.Metrics, col.lead)
			for _, m := range r.Metrics {
				other := measure{col, m.Name}
				if !slices.Equal(shown, dataset.Metrics{m}) && !slices.Contains(list, other) {
					list = append(list, other)
				}
			}
		}
	}
	return list
}
