//go:build cgo && linux

package main

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"
)

var (
	entryLine  = regexp.MustCompile(`Compiling entry function '(\w+)'`)
	spillLine  = regexp.MustCompile(`(\d+) bytes spill stores`)
	usedLine   = regexp.MustCompile(`Used (\d+) registers`)
	sharedPart = regexp.MustCompile(`(\d+) bytes smem`)
)

// printUsage prints each kernel's registers per thread, spill bytes and static shared memory for
// each architecture.
func printUsage(w io.Writer, targets, logs []string) error {
	cells := map[string][]string{} // by kernel, then target
	for i, log := range logs {
		var kernel, spill string
		for line := range strings.Lines(log) {
			if m := entryLine.FindStringSubmatch(line); m != nil {
				kernel = fmt.Sprintf("%.30s", m[1])
				spill = ""
				if cells[kernel] == nil {
					cells[kernel] = make([]string, len(targets))
				}
			} else if m := spillLine.FindStringSubmatch(line); m != nil && m[1] != "0" {
				spill = " spills " + m[1]
			} else if m := usedLine.FindStringSubmatch(line); m != nil && kernel != "" {
				cells[kernel][i] = m[1] + spill
				if m := sharedPart.FindStringSubmatch(line); m != nil {
					cells[kernel][i] += " shared " + m[1]
				}
			}
		}
	}

	names := make([]string, 0, len(cells))
	for name := range cells {
		names = append(names, name)
	}

	slices.Sort(names)
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, "registers")
	for _, target := range targets {
		fmt.Fprint(table, "\t", strings.TrimSuffix(target, ".cubin"))
	}

	for _, name := range names {
		fmt.Fprint(table, "\n", name, "\t", strings.Join(cells[name], "\t"))
	}
	fmt.Fprintln(table)
	return table.Flush()
}
