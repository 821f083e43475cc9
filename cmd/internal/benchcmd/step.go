package benchcmd

import (
	"context"
	"fmt"
	"math/rand/v2"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/model"
)

func stepCommand() *cli.Command {
	var f benchFlags
	source, target := 256, 4
	cmd := cli.NewCommand("dpt bench step", "[--shape NAME] [--batch N] [--source-length N]",
		"Benchmark training steps on random examples of a fixed length. No files are needed.")
	cmd.Short = "Benchmark a step with fixed sequence lengths"
	cmd.Common = []string{
		"shape", "model", "batch", "micro-batch", "method", "source-length", "target-length", "gpu", "dtype",
		"threads", "json",
	}
	cmd.Examples = []cli.Example{{
		Command: "dpt bench step --shape t5-base --batch 8 --source-length 256",
	}}
	f.bindModel(cmd)
	g := cmd.Group("Lengths")
	g.Int(&source, "source-length", "set the source length in tokens, excluding the prompt", cli.AtLeast(1))
	g.Int(&target, "target-length", "set the target length in tokens", cli.AtLeast(1))
	f.bindMeasurement(cmd)

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if err := f.check(ctx, cmd, std); err != nil {
			return err
		}

		b, err := f.open(std)
		if err != nil {
			return err
		}
		defer func() { _ = b.Close() }()

		r := rand.New(rand.NewPCG(2, 2))
		pairs := make([]model.Pair, f.batch)
		for i := range pairs {
			pairs[i] = randomPair(r, source, target, b.VocabSize())
		}

		what := fmt.Sprintf("%d examples of %d source, %d prompt and %d target tokens",
			f.batch, source, f.Adapter.VirtualTokens(), target)
		return f.run(ctx, b, what, [][]model.Pair{pairs}, std.Out)
	}

	return cmd
}
