// Command dpt is the user's tool: it trains on one machine, tokenizes, scores, evaluates, predicts
// and exports, makes certificates, and changes a running coordinator's replicas. dpt-coord and
// dpt-worker train on several machines.
package main

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/coordcmd"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/cmd/internal/workercmd"
	"github.com/dptune/dpt/model"
)

// tree are the verbs of dpt. The code of each is in the file of its name.
func tree() *cli.Tree {
	return &cli.Tree{
		Name:  "dpt",
		About: "Trains soft prompts and works with them, and with the frozen T5 they belong to.",
		Commands: []cli.Subcommand{
			{Name: "train", Short: "a prompt, on this machine; on several see dpt-coord", Run: coordcmd.Train},
			{Name: "tokenize", Short: "token ids of texts", Run: runTokenize},
			{Name: "score", Short: "loss, logits and prompt gradient of source-target pairs", Run: runScore},
			{Name: "data", Short: "what a model reads of a task's data", Tree: dataTree()},
			{Name: "eval", Short: "a task's metrics on a split", Run: runEval},
			{Name: "predict", Short: "answers: labels with probabilities, or texts", Run: runPredict},
			{Name: "serve", Short: "answers over HTTP, with many prompts on one model", Run: runServe},
			{Name: "export", Short: "a prompt as an adapter for another program", Run: runExport},
			{Name: "model", Short: "frozen models by their names: get, list, export", Tree: modelTree()},
			{Name: "bench", Short: "how fast a training step runs, and what bounds it", Tree: benchTree()},
			{Name: "submit", Short: "put a job into a coordinator's queue", Run: runSubmit},
			{Name: "status", Short: "a coordinator's jobs", Run: runStatus},
			{Name: "top", Short: "the job that runs, its workers and the queue, live", Run: runTop},
			{Name: "wait", Short: "for the end of a job, with its progress", Run: runWait},
			{Name: "fetch", Short: "a job's files from a coordinator", Run: runFetch},
			{Name: "logs", Short: "what happens in a job, as it happens", Run: runLogs},
			{Name: "describe", Short: "all about a job", Run: runDescribe},
			{Name: "dashboard", Short: "a coordinator's jobs in a browser", Run: runDashboard},
			{Name: "next", Short: "put a job before all others that wait", Run: runNext},
			{Name: "cancel", Short: "end a job that waits or runs", Run: runCancel},
			{Name: "sweep", Short: "the paper's experiments, or others: jobs, tables and figures", Run: runSweep},
			{Name: "report", Short: "tables and figures of a sweep", Run: runReport},
			{Name: "doctor", Short: "what is wrong with the machines of a coordinator", Run: runDoctor},
			{Name: "trace", Short: "what each worker did when in the last steps", Run: runTrace},
			{Name: "push", Short: "upload an adapter to the Hugging Face hub", Run: runPush},
			{Name: "diff", Short: "what differs between two runs, and from which step on", Run: runDiff},
			{Name: "certs", Short: "a private CA and certificates for mutual TLS", Run: runCerts},
			{Name: "coord", Short: "a coordinator's replicas: list, add, remove, recover", Tree: coordTree()},
			{Name: "completion", Short: "what bash, zsh or fish read to complete command lines", Run: runCompletion},
			{Name: "man", Short: "write the manual pages", Run: runMan},
		},
		Notes: "Without --model the commands use the embedded tiny T5; without --data, eval uses the embedded " +
			"data set.",
		Examples: []cli.Example{
			{Command: `echo '"first, the prompt"' | dpt predict --prompt runs/cb/prompt.safetensors`},
		},
		Engines: model.Engines(),
	}
}

func main() {
	// One file serves as all three programs under their names, as in a container's image.
	switch strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe") {
	case "dpt-coord":
		if len(os.Args) > 1 && os.Args[1] == localworkers.Command {
			break
		}
		cli.Main("dpt-coord", coordcmd.Run)
	case "dpt-worker":
		cli.Main("dpt-worker", workercmd.Run("dpt-worker"))
	}
	if len(os.Args) > 1 && os.Args[1] == localworkers.Command {
		os.Args = append(os.Args[:1], os.Args[2:]...)
		cli.Main("dpt-worker", workercmd.RunLocal)
	}
	dpt := tree()
	cli.Main(dpt.NameOf(os.Args[1:]), dpt.Run)
}

func commaList(items []string) string { return strings.Join(items, ", ") }
