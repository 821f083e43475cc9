package dryrun

import (
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/dptune/dpt/coordinator/resolver"
)

// FormatSettings returns a table of the settings that affect a job, and where each value came from.
func FormatSettings(resolved *resolver.Resolved) string {
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "SETTING\tSOURCE\tVALUE")
	for _, origin := range resolved.Effective() {
		fmt.Fprintf(table, "%s\t%s\t%s\n", origin.Name, origin.Source, origin.Value)
	}

	_ = table.Flush() // A strings.Builder does not fail.
	return text.String()
}
