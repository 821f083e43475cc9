package benchcmd

import (
	"context"
	"encoding/json"
	"io"

	"github.com/dptune/dpt/cmd/internal/bench"
	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/models"
)

func loadCommand() *cli.Command {
	var dir string
	var flags flags.Device
	loads, asJSON := 3, false
	cmd := cli.NewCommand("dpt bench load", "--model MODEL",
		"Benchmark model loading: mapping the files, then hashing and packing the weights concurrently. An "+
			"unmeasured first load warms the page cache.")
	cmd.Short = "Benchmark model loading"
	cmd.Examples = []cli.Example{{Command: "dpt bench load --model ./t5-base --dtype bf16"}}
	cmd.Group("Model").String(&dir, "model", "load "+models.Usage, models.Check).
		DefaultText("the embedded model")
	flags.Bind(cmd.Group("Engine"))
	cmd.Group("Measurement").Int(&loads, "loads", "load `N` times", cli.AtLeast(1))
	cmd.Group("Output").Bool(&asJSON, "json", "print one JSON object rather than a table")
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		options, err := flags.Options(cmd)
		if err != nil {
			return err
		}
		if dir, err = models.Find(ctx, dir, cli.DefaultLog().Logger(std.Err), std.Err); err != nil {
			return err
		}
		report, err := bench.MeasureLoads(ctx, dir, loads, options)
		if err != nil {
			return err
		}
		if asJSON {
			return json.NewEncoder(std.Out).Encode(report)
		}
		_, err = io.WriteString(std.Out, report.String())
		return err
	}
	return cmd
}
