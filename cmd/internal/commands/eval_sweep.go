package commands

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator/evaluation"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/coordinator/sweep/report"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/pipeline"
)

// holdsRuns reports whether path is a directory of runs, instead of a run or an adapter.
func holdsRuns(path string) bool {
	if path == "" || flags.CheckRun(path) == nil {
		return false
	}
	found, _ := sweep.Search(path) // The path is then refused as a run.
	return len(found) > 0 && found[0].Dir != filepath.Clean(path)
}

// singleRunFlags lists the flags that would make the scores of a sweep's runs incomparable with their
// validation scores, or that describe one run.
var singleRunFlags = []string{
	"adapter", "task", "val-data", "text-column", "label-column", "target-column", "messages-column",
	"source-prefix", "target-list", "template", "predictions", "json", "report", "submission",
}

// flagsAddedBy returns the names of the flags that bind adds to a command.
func flagsAddedBy(cmd *cli.Command, bind func()) (names []string) {
	known := map[string]bool{}
	cmd.Cobra().Flags().VisitAll(func(flag *pflag.Flag) { known[flag.Name] = true })
	bind()
	cmd.Cobra().Flags().VisitAll(func(flag *pflag.Flag) {
		if !known[flag.Name] {
			names = append(names, flag.Name)
		}
	})
	return names
}

// scoreRuns scores the runs of a sweep on their validation or test rows, and prints its table.
func (f *evalOptions) scoreRuns(ctx context.Context, cmd *cli.Command, std cli.IO) error {
	dir := cmd.Arg(0)
	const where = "on a directory of runs, each of which is scored as in training; pass one of its runs instead"
	if err := cmd.Refuse(where, slices.Concat(singleRunFlags, f.overrides)...); err != nil {
		return err
	}
	if err := f.checkSplitColumn(cmd); err != nil {
		return err
	}
	wholeFile := dataset.IsDataFile(f.data) && !cmd.Changed("split")
	validates := strings.HasPrefix(f.split, "val") && !wholeFile
	switch {
	case f.split == "train" || validates && f.data != "":
		return cmd.Usagef("%s holds several runs; pass --split test, or a file of test rows as --data, or neither "+
			"for the rows that validated them", dir)
	case validates && f.limit > 0:
		return cmd.Usagef("--limit samples the test rows of several runs, whose validation rows are fixed; pass " +
			"--split test, or a file of test rows as --data")
	}

	options, err := f.device.Options()
	if err != nil {
		return err
	}
	rows := f.splitsConfig(cmd, std.Err)
	rows.ExplainError = nil // Its remedies are flags for one run.
	if validates {
		rows.Split = "val"
	}
	study := evaluation.Study{
		Rows: rows,
		Open: func(ctx context.Context, cfg pipeline.Config, r *run.Run) (*pipeline.Pipeline, error) {
			if !r.Spec.FineTunes() {
				cfg.Model = cmp.Or(f.model, cfg.Model)
			}
			cfg.Model, err = flags.FindModel(ctx, cfg.Model, rows.Logger, std.Err)
			if chosen := cmp.Or(f.tokenizer, r.Settings.Tokenizer); chosen != "" && err == nil {
				cfg.Tokenizer, err = flags.OpenTokenizer(chosen, cfg.Model)
			}
			if err != nil {
				return nil, err
			}
			return pipeline.Open(ctx, cfg)
		},
		Options: options,
	}
	if err := study.Score(ctx, dir); err != nil {
		return err
	}
	return report.Write(cli.Escaped(std.Out), dir, dir)
}
