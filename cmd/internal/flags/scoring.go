package flags

import (
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/dataset"
)

// BindTargetList adds --target-list; see dataset.TaskConfig.TargetList.
func BindTargetList(g *cli.Group, value *string) *cli.Flag {
	return g.Choice(value, "target-list", "read a list in the target column as one target whose items are joined "+
		"with commas (sequence), or as alternative answers (references)", dataset.TargetLists...)
}

// BindSourcePrefix adds --source-prefix.
func BindSourcePrefix(g *cli.Group, value *string) *cli.Flag {
	return g.String(value, "source-prefix", "put `TEXT` before every source, as in \"summarize: \"")
}

// BindMetrics adds --metrics. [MetricNames] parses its values.
func BindMetrics(g *cli.Group, values *[]string) *cli.Flag {
	return g.Strings(values, "metrics", "report the comma-separated `METRICS`; the choices are "+
		strings.Join(dataset.MetricNames(), ", "), cli.NotEmpty).CompleteItems(dataset.MetricNames()...)
}

// MetricNames returns the names in the values of --metrics, or nil if there are none.
func MetricNames(values []string) (names []string) {
	for _, value := range values {
		names = append(names, SplitNames(value)...)
	}
	return names
}
