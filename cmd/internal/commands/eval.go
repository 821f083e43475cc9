package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator/evaluation"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/pipeline"
)

type evalOptions struct {
	pipelineFlags
	task         string
	data         string
	valData      string
	sourcePrefix string
	split        string
	template     string
	limit        int
	predictions  string
	analyze      bool
	submission   string
	json         bool
	columns      columnFlags
	metrics      []string
	search       generationFlags
	overrides    []string // overrides names the flags for reading, lengths and decoding.
	findings     dataset.Findings
	run          *run.Run // run is nil unless the adapter is in a run's directory.

	// splits, if set, is the job whose splits are evaluated: the run, or that of the flags.
	splits      *job.Settings
	instruction string // instruction precedes each source; see job.Settings.UntunedInstruction.
}

// evalCommand returns the "dpt eval" command.
func evalCommand() *cli.Command {
	f := evalOptions{split: "val"}
	cmd := cli.NewCommand("dpt eval", "RUN|SWEEP [--data PATH] [--split SPLIT]",
		"Print the metrics of an adapter in percent, their 95% intervals, and its mean loss. A terminal shows a "+
			"table, and a pipe gets one JSON object per task.")
	cmd.Notes = "Metrics follow SuperGLUE and the T5 code. For an unlabeled split, use --predictions or --submission." +
		"\n\nWithout RUN, the base model is evaluated. The data flags then have the meanings and the defaults that " +
		"they have in dpt train, so the score of --split val is that of its untuned model." +
		"\n\nWith a sweep, or another directory of runs, each finished run is scored on --split or on the file " +
		"--data, unless it already was, and --metrics adds to its metrics. The report is then written again."
	cmd.Short = "Evaluate an adapter on a dataset split"
	cmd.Common = []string{
		"data", "split", "text-column", "label-column", "limit", "metrics", "report", "predictions", "json",
		"model", "gpu",
	}
	cmd.Hint("", "pass the file to evaluate with --data")

	cmd.Examples = []cli.Example{
		{Command: "dpt eval runs/support --data test.csv --report"},
		{Text: "Add test scores to the table of a sweep:", Command: "dpt eval runs/sweep --split test"},
		{Text: "Score a base model on the rows that training would validate on:",
			Command: "dpt eval --model google-t5/t5-small --data train.csv --split val --text-column en " +
				"--target-column de"},
		{Text: "Write files for the SuperGLUE leaderboard:",
			Command: "dpt eval runs/cb --data ./superglue --submission ./submission"},
	}

	cmd.MaxArgs = 1
	f.bind(cmd)
	g := cmd.Group("Data")
	g.String(&f.task, "task", "evaluate `TASK`: "+strings.Join(dataset.Tasks(), ", ")+
		", a task config FILE.toml, or a "+
		"comma-separated list", flags.CheckTasks).DefaultText("the adapter's task").CompleteItems(dataset.Tasks()...)
	g.String(&f.data, "data", "evaluate `PATH`: a data file, a directory, or a dataset on the hub; a directory "+
		"holds the splits, or one subdirectory per task", flags.CheckData).DefaultText("the data of RUN or FILE.toml").
		AcceptURLs(hub.DataPrefix)
	g.String(&f.valData, "val-data", "evaluate the file or directory `PATH`, and take the defaults from the training "+
		"data in --data", cli.Existing).DefaultText("part of --data")
	f.columns.bindInputs(g)
	f.columns.bindAnswer(g)
	flags.BindSourcePrefix(g, &f.sourcePrefix).DefaultText("the adapter's")
	flags.BindTargetList(g, &f.columns.TargetList).DefaultText("as in training")
	g.Choice(&f.split, "split", "evaluate `SPLIT`: train, val, validation or test",
		"train", "val", "validation", "test").DefaultText("val, or all rows of a file")
	flags.BindSplitColumn(g, &f.columns.SplitColumn)
	g.String(&f.template, "template", "format examples with template `NAME`: dpt, t5, or one from the task config").
		DefaultText("the adapter's, or as in dpt train")
	g.Int(&f.limit, "limit", "evaluate a fixed, stratified sample of `N` examples; 0 means all", cli.AtLeast(0)).
		DefaultText("all").Alias("max-eval-samples")
	f.overrides = flagsAddedBy(cmd, func() {
		f.columns.bindReading(cmd)
		f.bindLengths(cmd)
		f.search.bind(cmd, false)
	})
	g = cmd.Group("Output")
	flags.BindMetrics(g, &f.metrics).DefaultText("as in training")
	g.String(&f.predictions, "predictions",
		"write each example's input, true label or references, prediction and probability to `FILE` as JSON lines",
		cli.NewFile)
	g.Bool(&f.json, "json", "print JSON even on a terminal")
	g.Bool(&f.analyze, "report", "add per-class precision and recall, frequent confusions and sample predictions")
	g.String(&f.submission, "submission", "predict the test split, and write files for SuperGLUE's leaderboard, "+
		"such as CB.jsonl, to `DIR`; rte also writes the diagnostic sets", cli.NotEmpty)

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if holdsRuns(cmd.Arg(0)) {
			return f.scoreRuns(ctx, cmd, std)
		}
		return f.evaluate(ctx, cmd, std)
	}
	return cmd
}

// evaluate scores one adapter, or the base model.
func (f *evalOptions) evaluate(ctx context.Context, cmd *cli.Command, std cli.IO) error {
	if err := f.check(ctx, cmd, cmd.Args(), std.Err); err != nil {
		return err
	}
	if err := f.checkSubmission(cmd); err != nil {
		return err
	}
	if err := cmp.Or(f.checkPredictions(cmd), f.checkSplitColumn(cmd)); err != nil {
		return err
	}

	generation, err := f.search.search(cmd, false)
	if err != nil {
		return err
	}

	// Flags that define a task mean the job that they would train, which may have other labels than the model.
	if f.task == "" && (f.columns.Text == nil || f.columns.Label+f.columns.Target == "") {
		if err := f.takeModelAsRun(ctx, cmd, std.Err); err != nil {
			return err
		}
	}
	tasks, err := f.selectTasks(ctx, cmd, std.Err)
	if err != nil {
		return err
	}

	if f.wantsCrossValidation() {
		return f.reportCrossValidation(cmd, std)
	}

	rows := f.splitsConfig(cmd, std.Err)
	splits, err := rows.Load(ctx, tasks)
	if err != nil {
		return err
	}
	choseState := f.choseState(splits)

	pipe, err := f.open(ctx, pipeline.Config{Generation: generation}, std.Err)
	if err != nil {
		return err
	}
	defer pipe.Close()

	b := pipe.Backbone()
	logger := cli.DefaultLog().Logger(std.Err)
	if f.data == "" && f.splits == nil {
		if err := job.CheckEmbeddedData(f.model, b.VocabSize(), b.Dim(), logger); err != nil {
			return err
		}
	} else if f.model == "" {
		fmt.Fprintln(std.Err, jobview.ToyNote)
	}

	evaluate := pipe.Evaluate
	if f.predictions != "" {
		evaluate = pipe.EvaluateWithProbabilities
	}

	var predictions []pipeline.Record
	for _, split := range splits {
		job.WarnUnwritable(pipe.Preprocessor().Tokenizer, split.Split, &f.findings, logger)
		f.findings.Flush(logger)
		result, err := evaluate(ctx, split.Split)
		if err != nil {
			return err
		}
		if err := f.report(split, result, choseState, std); err != nil {
			return err
		}
		if f.predictions == "" {
			continue
		}
		for _, r := range result.Records(split.Split) {
			if len(splits) > 1 {
				r.Task = split.Task.Name()
			}
			predictions = append(predictions, r)
		}
	}

	if rows.Submission != nil {
		rows.Submission.LogMissing()
	}
	if f.predictions != "" {
		return pipeline.WritePredictions(f.predictions, predictions)
	}
	return nil
}

// choseState reports whether the adapter is the state that the run has chosen by these rows.
func (f *evalOptions) choseState(splits []evaluation.Split) bool {
	if f.run == nil || !f.run.Spec.ChoosesState() || !f.isRunsResult() {
		return false
	}
	var rows []*dataset.Split
	for _, split := range splits {
		rows = append(rows, split.Split)
	}
	return job.RowsDigest(rows) == f.run.EvalRowsDigest
}

// isRunsResult tells the best adapter of a run from its final one.
func (f *evalOptions) isRunsResult() bool {
	path := filepath.Clean(f.adapter)
	return path == adapter.Find(runDirOf(path)) || filepath.Base(path) == adapter.PEFTDirName
}

// splitsConfig returns the config that selects the rows of the flags.
func (f *evalOptions) splitsConfig(cmd *cli.Command, stderr io.Writer) evaluation.Config {
	logger := cli.DefaultLog().Logger(stderr)
	c := evaluation.Config{
		Data: f.data, Job: f.splits, SplitColumn: f.columns.SplitColumn, Limit: f.limit,
		Template: dataset.Template(f.template), Instruction: f.instruction,
		Metrics: flags.MetricNames(f.metrics),
		Trained: f.adapter != "", Run: f.run, AllowUnlabeled: f.predictions != "" || f.submission != "",
		FindData: func(ctx context.Context, data string, tasks []string) (string, error) {
			return flags.FindData(ctx, data, tasks, logger, stderr)
		},
		ExplainError: explainDataError, Findings: &f.findings, Logger: logger,
	}
	if cmd.Changed("split") || f.submission != "" {
		c.Split = f.split
	}
	if f.submission != "" {
		c.Submission = &pipeline.Submission{Dir: f.submission, Logger: logger}
	}
	return c
}

// checkData validates the data flags, and applies them to the tasks in place.
func (f *evalOptions) checkData(cmd *cli.Command, tasks []dataset.Task) error {
	for i, task := range tasks {
		_, err := task.Fields(dataset.Template(f.template))
		if err != nil {
			return cmd.Usagef("--template %s: %s", f.template, err)
		}
		tasks[i], err = f.columns.apply(cmd, task, dataset.Template(f.template))
		if err != nil {
			return err
		}

		hasDefaultData := task.Embedded() || f.splits != nil
		changedByFlags := tasks[i] != task
		if f.data == "" && (!hasDefaultData || changedByFlags) {
			return cmd.Usagef("--data is missing; pass the file or directory to evaluate")
		}
		if f.valData != "" && changedByFlags {
			return cmd.Usagef("column and file flags cannot change a task with --val-data; pass that file as --data")
		}

		tasks[i], err = f.withScoring(tasks[i])
		if err != nil {
			return cmd.Usagef("%s", flags.NameInError(err))
		}
	}

	if cmd.Changed("split") { // The split may be in another file, with another format.
		return nil
	}
	return f.columns.checkFile(cmd, f.data)
}

// checkSplitColumn rejects a --split-column that would select nothing.
func (f *evalOptions) checkSplitColumn(cmd *cli.Command) error {
	switch column := f.columns.SplitColumn; {
	case column != "" && f.data == "" && f.task == "":
		return cmd.Usagef("--split-column divides the rows of --data; pass that too, or omit it for the run's splits")
	case column != "" && column != dataset.NoSplitColumn && dataset.IsDataFile(f.data) && !cmd.Changed("split") &&
		f.valData == "":
		return cmd.Usagef("--split-column needs --split, because a file is otherwise evaluated whole")
	}
	return nil
}

// checkPredictions rejects a file of predictions that would replace the data, or another file of
// the user.
func (f *evalOptions) checkPredictions(cmd *cli.Command) error {
	out, errOut := os.Stat(f.predictions)
	for flag, path := range map[string]string{"data": f.data, "val-data": f.valData} {
		in, errIn := os.Stat(path)
		if errIn == nil && errOut == nil && os.SameFile(in, out) {
			return cmd.Usagef("--predictions would overwrite --%s; choose another file", flag)
		}
	}
	return pipeline.CheckPredictionsFile(f.predictions)
}

// checkSubmission selects the test split for --submission, and rejects the flags that would select
// other rows. The leaderboard wants a prediction for every test row, and limits the uploads.
func (f *evalOptions) checkSubmission(cmd *cli.Command) error {
	const reason = "--submission needs the whole test split"
	switch {
	case f.submission == "":
		return nil
	case cmd.Changed("split") && f.split != "test":
		return cmd.Usagef("%s; omit --split, or write split %s with --predictions FILE", reason, f.split)
	case f.limit > 0:
		return cmd.Usagef("%s; omit --limit, or write the sample with --predictions FILE", reason)
	case dataset.IsDataFile(f.data):
		return cmd.Usagef("%s; pass the directory with SuperGLUE's tasks as --data, instead of a file", reason)
	}
	f.split = "test"
	return nil
}

// withScoring applies --metrics and --target-list to a task.
func (f *evalOptions) withScoring(task dataset.Task) (dataset.Task, error) {
	return task.WithScoring(flags.MetricNames(f.metrics), f.columns.TargetList)
}
